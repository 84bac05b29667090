// Checks a history, one key at a time.

package history

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// A Verdict is empty if the history is right.
type Verdict struct {
	// The keys whose operations Porcupine has found not linearizable.
	IllegalKeys []int
	// Everything else that is wrong, including a search that has timed out.
	Problems []string
}

func (v *Verdict) complain(format string, arguments ...any) {
	v.Problems = append(v.Problems, fmt.Sprintf(format, arguments...))
}

// Check takes a final state that was read after all known outcomes of the history, or nil. Keys that are no lists
// are registers.
func Check(history []Operation, isList func(key int) bool, final *Dump, limit time.Duration) (v Verdict) {
	deadline := time.Now().Add(limit)
	byKey := map[int][]Operation{}
	for _, op := range history {
		byKey[op.Key] = append(byKey[op.Key], op)
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		ops := byKey[key]
		if final != nil {
			ops = append(ops, final.AsRead(key))
		}
		model, steps := registerModel, registerSteps
		if isList(key) {
			model = listModel
			steps = func(ops []Operation) []porcupine.Operation { return listSteps(ops, final, &v) }
		}
		result := porcupine.Unknown
		// To Porcupine, a timeout of 0 is no limit.
		if left := time.Until(deadline); left > 0 {
			result = porcupine.CheckOperationsTimeout(model, steps(ops), left)
		}
		switch result {
		case porcupine.Illegal:
			v.IllegalKeys = append(v.IllegalKeys, key)
		case porcupine.Unknown:
			v.complain("the check has timed out after %v, at key %d", limit, key)
			return v
		}
	}
	return v
}

// AsRead returns what the dump has seen of one key.
func (d *Dump) AsRead(key int) Operation {
	read := Operation{Kind: Get, Key: key, Member: d.Member, Called: d.Called, Returned: d.Returned, Outcome: OK}
	if list := d.Lists[key]; len(list) > 0 {
		read.Found, read.Length = list[len(list)-1], len(list)
	}
	return read
}

// step gives Porcupine an input that takes effect during an operation: at any time after its call if its outcome is unknown.
func step(op Operation, input any) porcupine.Operation {
	s := porcupine.Operation{Input: input, Call: int64(op.Called), Return: int64(op.Returned)}
	if op.Outcome == Unknown {
		s.Return = math.MaxInt64
	}
	return s
}
