// The model of a register.

package main

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

// The state is the register's value.
var registerModel = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) {
		value, op := state.(int), input.(operation)
		isLegal := op.outcome == unknown || op.found == value
		if op.kind == putOp || op.kind == casOp && op.expected == value {
			return isLegal, op.value
		}
		return isLegal, value
	},
}

// registerSteps leaves out the operations that cannot matter.
//
// Each write with an unknown outcome doubles the search. Values are unique, so a write whose value no operation has
// observed can be taken for one that was never applied.
func registerSteps(ops []operation) (steps []porcupine.Operation) {
	observed := map[int]bool{}
	for _, op := range ops {
		if op.outcome == ok {
			observed[op.found] = true
		}
	}
	// A cas whose value was observed has itself observed what it expected, which is the value of an earlier write.
	for _, op := range slices.Backward(ops) {
		if op.kind == casOp && observed[op.value] {
			observed[op.expected] = true
		}
	}
	for _, op := range ops {
		if op.outcome == ok || op.outcome == unknown && op.kind != getOp && observed[op.value] {
			steps = append(steps, step(op, op))
		}
	}
	return steps
}
