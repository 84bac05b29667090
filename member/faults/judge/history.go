// What the clients have seen.

package main

import (
	"fmt"
	"time"
)

// Keys 1 to listCount are lists, and higher keys are registers. Key 0 is the server's summary of all writes: the
// index and the time of the last one, and a digest. Each shard has its own, which a dump has at the key -shard.
const summaryKey = 0

// A run with shards may raise it before its first operation.
var listCount = 4

func isList(key int) bool { return 1 <= key && key <= listCount }

type kind string

const (
	getOp    kind = "get"
	putOp    kind = "put"
	casOp    kind = "cas"
	appendOp kind = "append"
)

type outcome string

const (
	ok outcome = "ok"
	// The operation has no effect.
	refused outcome = "refused"
	// An earlier attempt of the operation was applied. Its result is not known.
	appliedBefore outcome = "applied-before"
	// The operation may take effect at any later time, or never.
	unknown outcome = "unknown"
)

// An operation is one read or write of a client, with all its attempts.
type operation struct {
	kind kind
	key  int
	// What a write stores. No two writes of a run have the same value, and none has 0.
	value int
	// What a cas compares with.
	expected int
	// Appends of one burst share this number, and must be applied in the order of their values. 0 for other operations.
	burst  int
	member int

	called, returned time.Duration
	outcome          outcome
	// The value that a get has read, or that a put or a cas has found. 0 if there was none.
	found int
	// The length of the list that a get has read, or after an append.
	length int
}

func (op operation) String() string {
	request := fmt.Sprintf("%s key %d", op.kind, op.key)
	if op.kind != getOp {
		request += fmt.Sprint(" value ", op.value)
	}
	if op.kind == casOp {
		request += fmt.Sprint(" if ", op.expected)
	}
	return fmt.Sprintf("[%.4f to %.4f s at m%d: %s: %s, found %d, length %d]",
		op.called.Seconds(), op.returned.Seconds(), op.member, request, op.outcome, op.found, op.length)
}

// A dump is the whole state of a member, from one linearizable read of each shard.
type dump struct {
	lists            map[int][]int
	member           int
	called, returned time.Duration
}
