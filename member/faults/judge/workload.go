// The clients, which record every read and write in the history.

package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"judge/history"
	"judge/rig"
)

// Keys 1 to listCount are lists, and higher keys are registers. Key 0 is the server's summary of all writes: the
// index and the time of the last one, and a digest. Each shard has its own, which a dump has at the key -shard.
const summaryKey = 0

// A run with shards may raise it before its first operation.
var listCount = 4

func isList(key int) bool { return 1 <= key && key <= listCount }

// Clients move on to a new register after this time, which keeps Porcupine's searches short.
const registerLifetime = 2 * time.Second

type workload struct {
	history []*history.Operation
	// The last value that was given to a write, and the last that a client has seen in a register.
	lastValue, lastSeen int
	// The clients of startClients make no calls.
	resting bool
	// No further operation begins.
	closed bool
}

func randomList() int            { return 1 + rand.IntN(listCount) }
func (c *cluster) register() int { return listCount + 1 + int(c.Now()/registerLifetime) }

// begin records an operation, whose outcome is unknown until finish.
func (m *member) begin(op history.Operation) *history.Operation {
	c := m.cluster
	if c.closed {
		// The final state must contain no write that the history lacks, so this client stops here.
		c.Unlocked(func() { select {} })
	}
	if op.Kind != history.Get {
		c.lastValue++
		op.Value = c.lastValue
	}
	op.Member, op.Called, op.Outcome = m.Number, c.Now(), history.Unknown
	c.history = append(c.history, &op)
	return &op
}

// finish records a response, and reports whether it is a success.
func (c *cluster) finish(op *history.Operation, r response) bool {
	op.Returned, op.Outcome = c.Now(), r.outcome
	if c.shards > 0 && r.outcome == history.Refused && r.text != noConnection {
		c.Logf("m%d REFUSED %s in shard %d: %s", op.Member, op.Kind, c.shardOf(op.Key), r.text)
	}
	if r.outcome != history.OK {
		return false
	}
	switch numbers := r.numbers(); op.Kind {
	case history.Get:
		op.Found, op.Length = numbers[0], numbers[1]
	case history.Append:
		op.Length = numbers[0]
	default:
		op.Found = numbers[0]
	}
	if op.Kind == history.Put || op.Kind == history.CAS && op.Found == op.Expected {
		c.lastSeen = op.Value
	} else if !isList(op.Key) {
		c.lastSeen = op.Found
	}
	return true
}

// closeHistory returns the operations so far. Those in flight stay unknown.
func (c *cluster) closeHistory() (ops []history.Operation) {
	c.closed = true
	for _, op := range c.history {
		ops = append(ops, *op)
	}
	return ops
}

func (m *member) get(key int) bool {
	op := m.begin(history.Operation{Kind: history.Get, Key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("get ", key), readLimit))
}

func (m *member) put(key int) bool {
	op := m.begin(history.Operation{Kind: history.Put, Key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("put ", key, op.Value), writeLimit))
}

func (m *member) cas(key, expected int) bool {
	op := m.begin(history.Operation{Kind: history.CAS, Key: key, Expected: expected})
	return m.cluster.finish(op, m.call(fmt.Sprint("cas ", key, op.Value, expected), writeLimit))
}

func (m *member) append(key int) bool {
	op := m.begin(history.Operation{Kind: history.Append, Key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("append ", key, op.Value), writeLimit))
}

// appendPadded makes a write that is larger by so many bytes.
func (m *member) appendPadded(key, bytes int) bool {
	op := m.begin(history.Operation{Kind: history.Append, Key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("append-padded ", key, op.Value, bytes), *rig.Patience))
}

// burst makes appends that do not wait for each other, with a gap between their calls.
func (m *member) burst(key, count int, gap time.Duration) {
	request, id := fmt.Sprint("burst ", key, gap.Milliseconds()), m.cluster.lastValue+1
	ops := make([]*history.Operation, count)
	for i := range ops {
		ops[i] = m.begin(history.Operation{Kind: history.Append, Key: key, Burst: id})
		request += fmt.Sprint(" ", ops[i].Value)
	}
	// A failure of the connection is one response for all.
	lines := strings.Split(m.exchange(request, writeLimit), "\t")
	for i, op := range ops {
		m.cluster.finish(op, parseResponse(lines[min(i, len(lines)-1)]))
	}
}

// appendOnce repeats a write_once at random members until it is applied. Most attempts are abandoned early, so that
// they race with the next one.
func (c *cluster) appendOnce(client string, number int) {
	op := c.randomMember().begin(history.Operation{Kind: history.Append, Key: randomList()})
	request := fmt.Sprintf("append-once %d %d %s %d", op.Key, op.Value, client, number)
	for ; !c.resting && !c.closed; c.Sleep(rig.PollInterval) {
		m := c.randomMember()
		r := m.call(request, rig.Pick(rand.IntN, time.Millisecond, 50*time.Millisecond, time.Second))
		switch {
		case r.outcome == history.OK || r.outcome == history.AppliedBefore:
			op.Member = m.Number
			c.finish(op, r)
			return
		case r.text == "UnknownClient" || r.text == "OldNumber":
			c.Fail("%v has forgotten or confused a client: %v: %v", m, op, r)
			return
		}
	}
}

// repeat starts a client that takes a step, and then pauses for the pace on average.
func (c *cluster) repeat(pace time.Duration, step func()) {
	c.Spawn(func() {
		for ; !c.closed; c.Sleep(pace/2 + rand.N(pace)) {
			if !c.resting {
				step()
			}
		}
	})
}

// repeat is the same for a client of one member.
func (m *member) repeat(pace time.Duration, step func()) {
	m.cluster.repeat(pace, func() {
		if m.ready {
			step()
		} else {
			m.cluster.Sleep(200 * time.Millisecond)
		}
	})
}

// startClients starts three clients at each address, and two that move between members.
func (c *cluster) startClients(pace time.Duration) {
	for _, m := range c.members {
		m.repeat(pace, func() { m.get(rig.Pick(rand.IntN, c.register(), randomList())) })
		m.repeat(8*pace, func() { m.burst(randomList(), 1+rand.IntN(10), 0) })
		m.repeat(pace, func() {
			if rand.IntN(2) == 0 {
				m.put(c.register())
			} else {
				m.cas(c.register(), c.lastSeen)
			}
		})
		if c.isSpread {
			m.repeat(tallyInterval, m.collectTally)
		}
	}
	for range 2 {
		var client response
		var number int
		c.repeat(pace, func() {
			if client.outcome != history.OK {
				client = c.randomMember().call("new-client", writeLimit)
				return
			}
			number++
			c.appendOnce(client.text, number)
		})
	}
}
