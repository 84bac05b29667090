// The model of a register.

package history

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

// The state is the register's value.
var registerModel = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) {
		value, op := state.(int), input.(Operation)
		isLegal := op.Outcome == Unknown || op.Kind == Set || op.Found == value
		if op.Kind == Put || op.Kind == Set || op.Kind == CAS && op.Expected == value {
			return isLegal, op.Value
		}
		return isLegal, value
	},
}

// registerSteps leaves out the operations that cannot matter.
//
// Each write with an unknown outcome doubles the search. Values are unique, so a write whose value no operation has
// observed can be taken for one that was never applied.
func registerSteps(ops []Operation) (steps []porcupine.Operation) {
	observed := map[int]bool{}
	for _, op := range ops {
		if op.Outcome == OK {
			observed[op.Found] = true
		}
	}
	// A cas whose value was observed has itself observed what it expected, which is the value of an earlier write.
	for _, op := range slices.Backward(ops) {
		if op.Kind == CAS && observed[op.Value] {
			observed[op.Expected] = true
		}
	}
	for _, op := range ops {
		if op.Outcome == OK || op.Outcome == Unknown && op.Kind != Get && observed[op.Value] {
			steps = append(steps, step(op, op))
		}
	}
	return steps
}
