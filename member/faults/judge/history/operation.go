// Package history has what the clients have seen, and checks that it is linearizable.
package history

import (
	"fmt"
	"time"
)

type Kind string

const (
	Get Kind = "get"
	// A put returns the value that it has replaced, and a set does not.
	Put    Kind = "put"
	Set    Kind = "set"
	CAS    Kind = "cas"
	Append Kind = "append"
)

type Outcome string

const (
	OK Outcome = "ok"
	// The operation has no effect.
	Refused Outcome = "refused"
	// An earlier attempt of the operation was applied. Its result is not known.
	AppliedBefore Outcome = "applied-before"
	// The operation may take effect at any later time, or never.
	Unknown Outcome = "unknown"
)

// An Operation is one read or write of a client, with all its attempts.
type Operation struct {
	Kind Kind
	Key  int
	// What a write stores. No two writes of a run have the same value, and none has 0.
	Value int
	// What a cas compares with.
	Expected int
	// Appends of one burst share this number, and must be applied in the order of their values. 0 for other operations.
	Burst  int
	Member int

	Called, Returned time.Duration
	Outcome          Outcome
	// The value that a get has read, or that a put or a cas has found. 0 if there was none.
	Found int
	// The length of the list that a get has read, or after an append.
	Length int
}

func (op Operation) String() string {
	request := fmt.Sprintf("%s key %d", op.Kind, op.Key)
	if op.Kind != Get {
		request += fmt.Sprint(" value ", op.Value)
	}
	if op.Kind == CAS {
		request += fmt.Sprint(" if ", op.Expected)
	}
	return fmt.Sprintf("[%.4f to %.4f s at m%d: %s: %s, found %d, length %d]",
		op.Called.Seconds(), op.Returned.Seconds(), op.Member, request, op.Outcome, op.Found, op.Length)
}

// A Dump is the whole state of a member, from one linearizable read of each shard.
type Dump struct {
	Lists            map[int][]int
	Member           int
	Called, Returned time.Duration
}
