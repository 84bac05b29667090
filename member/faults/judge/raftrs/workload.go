// The clients, which record every read and write in the history.

package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"time"

	"judge/history"
)

var pace = flag.Duration("pace", 500*time.Millisecond, "the average pause, on a fast machine, between two calls at each member")

const (
	// The calls in flight at one member. A call does not wait for the one before.
	callsMax = 8
	// The clients also pause for a multiple of the last latency, so that they do not overload a slow machine.
	backoffFactor = 4
	backoffMax    = 3 * time.Second
	// The last calls begin within this time before a fault.
	headStartMax = 30 * time.Millisecond

	// Clients move on to a new shared key after this time, which keeps Porcupine's searches short.
	sharedKeyLifetime = 3 * time.Second
	// Keys from this one on are written once. No later write hides the loss of such a key, or a difference between members.
	firstUniqueKey = 1_000_000
)

type workload struct {
	history []*history.Operation
	// The last value that was given to a write.
	lastValue int
	// That of the last operation that has succeeded.
	latency time.Duration
	// The clients of startClients make no calls.
	resting bool
}

func (c *cluster) sharedKey() int { return 1 + int(c.Now()/sharedKeyLifetime) }
func (c *cluster) uniqueKey() int { return firstUniqueKey + c.lastValue }

func (c *cluster) startClients() {
	c.Spawn(func() {
		for ; ; c.Sleep(*pace/2 + rand.N(*pace)) {
			c.callAll()
			c.Sleep(min(backoffFactor*c.latency, backoffMax))
		}
	})
}

// callAll calls all members at the same time, also those that join, are cut off or have lost their disk. Such calls race
// with each other, and share their transactions, which take most of a server's CPU time.
func (c *cluster) callAll() {
	for _, m := range c.members {
		if m.runs && m.calls < callsMax && !c.resting {
			m.calls++
			c.Spawn(func() {
				m.callAtRandom()
				m.calls--
			})
		}
	}
}

// callBeforeFault returns while the calls are likely to be in flight.
func (c *cluster) callBeforeFault() {
	if !c.resting {
		c.callAll()
		c.Sleep(rand.N(headStartMax))
	}
}

func (m *member) callAtRandom() {
	switch c := m.cluster; rand.IntN(3) {
	case 0:
		m.get(c.sharedKey())
	case 1:
		m.set(c.sharedKey())
	default:
		m.set(c.uniqueKey())
	}
}

func (m *member) get(key int) bool {
	return m.perform(&history.Operation{Kind: history.Get, Key: key}, http.MethodGet, "")
}

func (m *member) set(key int) bool {
	c := m.cluster
	c.lastValue++
	return m.perform(&history.Operation{Kind: history.Set, Key: key, Value: c.lastValue}, http.MethodPut, fmt.Sprint(c.lastValue))
}

// perform records an operation and its outcome, and reports whether that is a success.
func (m *member) perform(op *history.Operation, method, body string) bool {
	c, hasLostDisk := m.cluster, m.hasLostDisk
	op.Member, op.Called, op.Outcome = int(m.id), c.Now(), history.Unknown
	c.history = append(c.history, op)
	r := m.call(method, fmt.Sprint("/keys/", op.Key), body)
	op.Returned = c.Now()
	switch {
	case r.status == noConnection:
		op.Outcome = history.Refused
	case r.status == http.StatusOK && op.Kind == history.Set, r.status == http.StatusNotFound && op.Kind == history.Get:
		op.Outcome = history.OK
	case r.status == http.StatusOK:
		found, err := strconv.Atoi(r.text)
		if err != nil {
			c.Fail("%v has read %q, which no client has written: %v", m, r.text, op)
			return false
		}
		op.Outcome, op.Found = history.OK, found
	default:
		m.expectUnavailable(r)
	}
	if op.Outcome != history.OK {
		return false
	}
	c.latency = op.Returned - op.Called
	// The next member at its host may get a request that was on its way.
	if hasLostDisk && !m.isGone {
		c.Fail("%v has served without its data: %v", m, op)
	}
	return true
}

// readAllKeys ends the history with a read of each key that may have been written. In a run that has failed, each member
// reads only until its first failure.
func (c *cluster) readAllKeys() {
	c.resting = true
	written := map[int]bool{}
	for _, op := range c.history {
		if op.Kind == history.Set && op.Outcome != history.Refused {
			written[op.Key] = true
		}
	}
	unread := slices.Sorted(maps.Keys(written))
	c.inParallel(slices.Repeat(c.voters, callsMax), func(m *member) {
		for len(unread) > 0 {
			key := unread[0]
			unread = unread[1:]
			if !c.Await(fmt.Sprint("a read of key ", key, " at ", m), func() bool { return m.get(key) }) {
				unread = append(unread, key)
				return
			}
		}
	})
}

// closeHistory returns the operations so far. Those in flight stay unknown.
func (c *cluster) closeHistory() (ops []history.Operation) {
	for _, op := range c.history {
		ops = append(ops, *op)
	}
	return ops
}
