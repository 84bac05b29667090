// The clients, which record every read and write in the history.

package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// Clients move on to a new register after this time, which keeps Porcupine's searches short.
const registerLifetime = 2 * time.Second

type workload struct {
	history []*operation
	// The last value that was given to a write, and the last that a client has seen in a register.
	lastValue, lastSeen int
	// The clients of startClients make no calls.
	resting bool
	// No further operation begins.
	closed bool
}

func randomList() int            { return 1 + rand.IntN(listCount) }
func (c *cluster) register() int { return listCount + 1 + int(c.now()/registerLifetime) }

// begin records an operation, whose outcome is unknown until finish.
func (m *member) begin(op operation) *operation {
	c := m.cluster
	if c.closed {
		// The final state must contain no write that the history lacks, so this client stops here.
		c.unlocked(func() { select {} })
	}
	if op.kind != getOp {
		c.lastValue++
		op.value = c.lastValue
	}
	op.member, op.called, op.outcome = m.number, c.now(), unknown
	c.history = append(c.history, &op)
	return &op
}

// finish records a response, and reports whether it is a success.
func (c *cluster) finish(op *operation, r response) bool {
	op.returned, op.outcome = c.now(), r.outcome
	if c.shards > 0 && r.outcome == refused && r.text != noConnection {
		c.logf("m%d REFUSED %s in shard %d: %s", op.member, op.kind, c.shardOf(op.key), r.text)
	}
	if r.outcome != ok {
		return false
	}
	switch numbers := r.numbers(); op.kind {
	case getOp:
		op.found, op.length = numbers[0], numbers[1]
	case appendOp:
		op.length = numbers[0]
	default:
		op.found = numbers[0]
	}
	if op.kind == putOp || op.kind == casOp && op.found == op.expected {
		c.lastSeen = op.value
	} else if !isList(op.key) {
		c.lastSeen = op.found
	}
	return true
}

// closeHistory returns the operations so far. Those in flight stay unknown.
func (c *cluster) closeHistory() (history []operation) {
	c.closed = true
	for _, op := range c.history {
		history = append(history, *op)
	}
	return history
}

func (m *member) get(key int) bool {
	op := m.begin(operation{kind: getOp, key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("get ", key), readLimit))
}

func (m *member) put(key int) bool {
	op := m.begin(operation{kind: putOp, key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("put ", key, op.value), writeLimit))
}

func (m *member) cas(key, expected int) bool {
	op := m.begin(operation{kind: casOp, key: key, expected: expected})
	return m.cluster.finish(op, m.call(fmt.Sprint("cas ", key, op.value, expected), writeLimit))
}

func (m *member) append(key int) bool {
	op := m.begin(operation{kind: appendOp, key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("append ", key, op.value), writeLimit))
}

// appendPadded makes a write that is larger by so many bytes.
func (m *member) appendPadded(key, bytes int) bool {
	op := m.begin(operation{kind: appendOp, key: key})
	return m.cluster.finish(op, m.call(fmt.Sprint("append-padded ", key, op.value, bytes), *patience))
}

// burst makes appends that do not wait for each other, with a gap between their calls.
func (m *member) burst(key, count int, gap time.Duration) {
	request, id := fmt.Sprint("burst ", key, gap.Milliseconds()), m.cluster.lastValue+1
	ops := make([]*operation, count)
	for i := range ops {
		ops[i] = m.begin(operation{kind: appendOp, key: key, burst: id})
		request += fmt.Sprint(" ", ops[i].value)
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
	op := c.randomMember().begin(operation{kind: appendOp, key: randomList()})
	request := fmt.Sprintf("append-once %d %d %s %d", op.key, op.value, client, number)
	for ; !c.resting && !c.closed; c.sleep(pollInterval) {
		m := c.randomMember()
		r := m.call(request, pick(rand.IntN, time.Millisecond, 50*time.Millisecond, time.Second))
		switch {
		case r.outcome == ok || r.outcome == appliedBefore:
			op.member = m.number
			c.finish(op, r)
			return
		case r.text == "UnknownClient" || r.text == "OldNumber":
			c.fail("%v has forgotten or confused a client: %v: %v", m, op, r)
			return
		}
	}
}

// repeat starts a client that takes a step, and then pauses for the pace on average.
func (c *cluster) repeat(pace time.Duration, step func()) {
	c.spawn(func() {
		for ; !c.closed; c.sleep(pace/2 + rand.N(pace)) {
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
			m.cluster.sleep(200 * time.Millisecond)
		}
	})
}

// startClients starts three clients at each address, and two that move between members.
func (c *cluster) startClients(pace time.Duration) {
	for _, m := range c.members {
		m.repeat(pace, func() { m.get(pick(rand.IntN, c.register(), randomList())) })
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
			if client.outcome != ok {
				client = c.randomMember().call("new-client", writeLimit)
				return
			}
			number++
			c.appendOnce(client.text, number)
		})
	}
}
