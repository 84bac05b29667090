// The model of a list. Responses and the final state reveal the order of appends, so Porcupine need not search for it.

package history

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
func listSteps(ops []Operation, final *Dump, v *Verdict) (steps []porcupine.Operation) {
	positions := findPositions(ops, final, v)
	// Without a final state, appends that no client has observed leave gaps. The model counts only the others.
	ranks := map[int]int{}
	for i, position := range slices.Sorted(maps.Values(positions)) {
		ranks[position] = i + 1
	}
	unexplained, lastOfBurst := maps.Clone(positions), map[int]int{}
	for _, op := range ops {
		position, isApplied := positions[op.Value]
		switch {
		case op.Kind == Get:
			if op.Outcome == OK {
				steps = append(steps, step(op, listStep{false, ranks[op.Length]}))
			}
		case !isApplied:
			if op.Outcome == AppliedBefore && final != nil {
				v.complain("an acknowledged append is lost: %v", op)
			}
		case op.Outcome == Refused:
			v.complain("a refused append was applied: %v", op)
		case op.Burst != 0 && position < lastOfBurst[op.Burst]:
			v.complain("an append has overtaken an earlier one of its burst: %v", op)
		default:
			lastOfBurst[op.Burst] = position
			steps = append(steps, step(op, listStep{true, ranks[position]}))
		}
		delete(unexplained, op.Value)
	}
	for value := range unexplained {
		v.complain("list %d has the value %d, which no client has appended", ops[0].Key, value)
	}
	return steps
}

// findPositions returns the position of each observed value, counted from 1. All observations must agree.
func findPositions(ops []Operation, final *Dump, v *Verdict) map[int]int {
	key, positions, values := ops[0].Key, map[int]int{}, map[int]int{}
	observe := func(value, position int) {
		if other, isKnown := positions[value]; isKnown && other != position {
			v.complain("list %d has the value %d at both %d and %d: it was doubled or moved", key, value, other, position)
		} else if other, isKnown := values[position]; isKnown && other != value {
			v.complain("list %d has both %d and %d at position %d: one was lost", key, other, value, position)
		} else if final != nil && position > len(final.Lists[key]) {
			v.complain("list %d has lost the value %d at position %d", key, value, position)
		} else {
			positions[value], values[position] = position, value
		}
	}
	if final != nil {
		for i, value := range final.Lists[key] {
			observe(value, i+1)
		}
	}
	for _, op := range ops {
		if op.Outcome == OK && op.Kind == Append {
			observe(op.Value, op.Length)
		} else if op.Outcome == OK && op.Length > 0 {
			observe(op.Found, op.Length)
		}
	}
	return positions
}
