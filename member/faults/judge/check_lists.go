// The model of a list. Responses and the final state reveal the order of appends, so Porcupine need not search for it.

package main

import (
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
)

// A listStep is an append that makes the list this long, or a read that finds it this long.
type listStep struct {
	appends bool
	length  int
}

// The state is the list's length.
var listModel = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) {
		length, s := state.(int), input.(listStep)
		if s.appends {
			length++
		}
		return s.length == length, length
	},
}

// listSteps complains about lost, doubled, invented and reordered appends, and returns the steps for Porcupine.
func listSteps(ops []operation, final *dump, v *verdict) (steps []porcupine.Operation) {
	positions := findPositions(ops, final, v)
	// Without a final state, appends that no client has observed leave gaps. The model counts only the others.
	ranks := map[int]int{}
	for i, position := range slices.Sorted(maps.Values(positions)) {
		ranks[position] = i + 1
	}
	unexplained, lastOfBurst := maps.Clone(positions), map[int]int{}
	for _, op := range ops {
		position, isApplied := positions[op.value]
		switch {
		case op.kind == getOp:
			if op.outcome == ok {
				steps = append(steps, step(op, listStep{false, ranks[op.length]}))
			}
		case !isApplied:
			if op.outcome == appliedBefore && final != nil {
				v.complain("an acknowledged append is lost: %v", op)
			}
		case op.outcome == refused:
			v.complain("a refused append was applied: %v", op)
		case op.burst != 0 && position < lastOfBurst[op.burst]:
			v.complain("an append has overtaken an earlier one of its burst: %v", op)
		default:
			lastOfBurst[op.burst] = position
			steps = append(steps, step(op, listStep{true, ranks[position]}))
		}
		delete(unexplained, op.value)
	}
	for value := range unexplained {
		v.complain("list %d has the value %d, which no client has appended", ops[0].key, value)
	}
	return steps
}

// findPositions returns the position of each observed value, counted from 1. All observations must agree.
func findPositions(ops []operation, final *dump, v *verdict) map[int]int {
	key, positions, values := ops[0].key, map[int]int{}, map[int]int{}
	observe := func(value, position int) {
		if other, isKnown := positions[value]; isKnown && other != position {
			v.complain("list %d has the value %d at both %d and %d: it was doubled or moved", key, value, other, position)
		} else if other, isKnown := values[position]; isKnown && other != value {
			v.complain("list %d has both %d and %d at position %d: one was lost", key, other, value, position)
		} else if final != nil && position > len(final.lists[key]) {
			v.complain("list %d has lost the value %d at position %d", key, value, position)
		} else {
			positions[value], values[position] = position, value
		}
	}
	if final != nil {
		for i, value := range final.lists[key] {
			observe(value, i+1)
		}
	}
	for _, op := range ops {
		if op.outcome == ok && op.kind == appendOp {
			observe(op.value, op.length)
		} else if op.outcome == ok && op.length > 0 {
			observe(op.found, op.length)
		}
	}
	return positions
}
