// What must hold once all faults have healed.

package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"judge/history"
	"judge/rig"
)

// The time in which a run that has failed tries to read a final state.
const lastReadLimit = 10 * time.Second

// The pause between two checks of a cluster that has not recovered.
const probeInterval = 150 * time.Millisecond

// awaitRecovery waits until every member has served a read and a write and names the right voters and replicas, and
// until removed members have exited and spread replicas are in place. While the clients rest, it makes no write either.
func (c *cluster) awaitRecovery() time.Duration {
	began, waiting := c.Now(), true
	// Why each member does not count as recovered.
	obstacles := map[*member]string{}
	for _, m := range c.current() {
		obstacles[m] = "has not responded"
		served := map[int]bool{}
		c.Spawn(func() {
			for ; waiting && m.current && obstacles[m] != ""; c.Sleep(probeInterval) {
				obstacles[m] = m.probe(served)
			}
		})
	}
	pending := func() (reasons []string) {
		for _, m := range c.members {
			switch {
			case m.current && m.leaving:
				reasons = append(reasons, fmt.Sprint(m, " has not exited after its removal"))
			case m.isMoving():
				reasons = append(reasons, fmt.Sprint(m, " has not completed its move"))
			case m.current && obstacles[m] != "":
				reasons = append(reasons, fmt.Sprint(m, " ", obstacles[m]))
			case m.lostVote && !m.isDead():
				reasons = append(reasons, fmt.Sprint(m, " is dead and has not been removed"))
			}
		}
		return reasons
	}
	if c.Poll(func() bool { return len(pending()) == 0 }) {
		c.bootstrapped = true
		c.Logf("RECOVERED after %v", c.Now()-began)
	} else if !c.Failed() {
		c.Fail("not available %v after the faults have healed: %s", *rig.Patience, strings.Join(pending(), "; "))
	}
	waiting = false
	if c.isSpread && !c.Failed() {
		c.awaitPlacement()
	}
	return c.Now() - began
}

// probe returns why the member does not serve, or "".
func (m *member) probe(servedShards map[int]bool) string {
	c := m.cluster
	// An injection that has waited in a socket may have overtaken its own heal.
	if m.call("heal", readLimit).outcome != history.OK {
		return "accepts no clients"
	}
	if !m.get(randomList()) {
		return "serves no read"
	}
	if !c.resting && !m.append(randomList()) {
		return "serves no write"
	}
	s := m.status()
	names := func(urls []string, areReplicas bool) bool {
		members := c.where(func(m *member) bool { return (m.current || m.isDead()) && m.isReplica == areReplicas })
		return slices.Equal(urls, urlsOf(members))
	}
	if !names(s.voters, false) || !names(s.replicas, true) {
		return fmt.Sprint("names the voters ", s.voters, " and the replicas ", s.replicas)
	}
	if c.shards > 0 {
		return cmp.Or(m.probeShards(servedShards), m.probeHealth())
	}
	return ""
}

// awaitLeader returns the leader that all members name, and its term. It returns nil if the run has failed.
func (c *cluster) awaitLeader() (leader *member, term int) {
	agree := func() bool {
		first := c.current()[0].status()
		leader, term = nil, first.term
		for _, m := range c.current() {
			if s := m.status(); s.term != first.term || s.leader != first.leader {
				return false
			}
			if m.url() == first.leader {
				leader = m
			}
		}
		return leader != nil
	}
	if c.Failed() || !c.Await("a leader that all members name", agree) {
		return nil, 0
	}
	return leader, term
}

// finalState checks that all members have the same state, and returns it. If the run has failed, it returns the state
// of any member that still serves reads, or nil.
func (c *cluster) finalState() (final *history.Dump) {
	// Writes with an unknown outcome may still be applied, so members are compared at equal indexes.
	c.Await("equal final states", func() bool {
		final = nil
		for _, m := range c.current() {
			next := m.dump()
			if next == nil || final != nil && !slices.Equal(indexesOf(next), indexesOf(final)) {
				return false
			}
			if final != nil && !maps.EqualFunc(next.Lists, final.Lists, slices.Equal) {
				c.Fail("m%d and %v have different states at the indexes %v", final.Member, m, indexesOf(next))
			}
			final = next
		}
		return true
	})
	for deadline := c.Now() + lastReadLimit; final == nil && c.Now() < deadline; c.Sleep(rig.PollInterval) {
		final = c.randomMember().dump()
	}
	return final
}

func (m *member) dump() *history.Dump {
	d := &history.Dump{Member: m.Number, Called: m.cluster.Now()}
	r := m.call("dump", writeLimit)
	if r.outcome != history.OK {
		return nil
	}
	d.Returned, d.Lists = m.cluster.Now(), m.cluster.parseLists(r.text)
	return d
}

// indexesOf returns the index of the last write in each shard.
func indexesOf(d *history.Dump) (indexes []int) {
	for key := summaryKey; d.Lists[key] != nil; key-- {
		indexes = append(indexes, d.Lists[key][0])
	}
	return indexes
}

// parseLists merges the states of all shards.
func (c *cluster) parseLists(dump string) map[int][]int {
	lists, states := map[int][]int{}, strings.Split(dump, "\t")
	if len(states) != c.stateCount() {
		c.Fail("a dump has %d states instead of %d", len(states), c.stateCount())
	}
	for shard, state := range states {
		maps.Copy(lists, c.parseState(shard, state))
	}
	return lists
}

// parseState returns the lists of one shard, and checks that it has only its own keys.
func (c *cluster) parseState(shard int, state string) map[int][]int {
	lists := map[int][]int{}
	for numbers := (response{history.OK, state}).numbers(); len(numbers) > 0; {
		key, length := numbers[0], numbers[1]
		if key == summaryKey {
			key -= shard
		} else if c.shardOf(key) != shard {
			c.Fail("shard %d has key %d, which belongs to shard %d", shard, key, c.shardOf(key))
		}
		lists[key], numbers = numbers[2:2+length], numbers[2+length:]
	}
	return lists
}
