// Checks a history, one key at a time.

package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

type verdict struct {
	// The keys whose operations Porcupine has found not linearizable.
	illegalKeys []int
	// Everything else that is wrong, including a search that has timed out.
	problems []string
}

func (v *verdict) complain(format string, arguments ...any) {
	v.problems = append(v.problems, fmt.Sprintf(format, arguments...))
}

// check takes a final state that was read after all known outcomes of the history, or nil.
func check(history []operation, final *dump, limit time.Duration) (v verdict) {
	deadline := time.Now().Add(limit)
	byKey := map[int][]operation{}
	for _, op := range history {
		byKey[op.key] = append(byKey[op.key], op)
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		ops := byKey[key]
		if final != nil {
			ops = append(ops, final.asRead(key))
		}
		model, steps := registerModel, registerSteps
		if isList(key) {
			model = listModel
			steps = func(ops []operation) []porcupine.Operation { return listSteps(ops, final, &v) }
		}
		result := porcupine.Unknown
		// To Porcupine, a timeout of 0 is no limit.
		if left := time.Until(deadline); left > 0 {
			result = porcupine.CheckOperationsTimeout(model, steps(ops), left)
		}
		switch result {
		case porcupine.Illegal:
			v.illegalKeys = append(v.illegalKeys, key)
		case porcupine.Unknown:
			v.complain("the check has timed out after %v, at key %d", limit, key)
			return v
		}
	}
	return v
}

func (d *dump) asRead(key int) operation {
	read := operation{kind: getOp, key: key, member: d.member, called: d.called, returned: d.returned, outcome: ok}
	if list := d.lists[key]; len(list) > 0 {
		read.found, read.length = list[len(list)-1], len(list)
	}
	return read
}

// step gives Porcupine an input that takes effect during an operation: at any time after its call if its outcome is unknown.
func step(op operation, input any) porcupine.Operation {
	s := porcupine.Operation{Input: input, Call: int64(op.called), Return: int64(op.returned)}
	if op.outcome == unknown {
		s.Return = math.MaxInt64
	}
	return s
}
