// The verdict on a history, as a part of the run.

package rig

import (
	"slices"

	"judge/history"
)

// Record fails the run for the problems of a verdict, and logs the operations that they concern. It returns the number
// of operations of each outcome. The caller judges the illegal keys, because a case may provoke them.
func (r *Run) Record(ops []history.Operation, v history.Verdict) Counts {
	for _, problem := range v.Problems {
		r.Fail("%s", problem)
	}
	calls := Counts{}
	for _, op := range ops {
		calls[string(op.Outcome)]++
		if len(v.Problems) > 0 || slices.Contains(v.IllegalKeys, op.Key) {
			r.Logf("HISTORY %v", op)
		}
	}
	return calls
}
