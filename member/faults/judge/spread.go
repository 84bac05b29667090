// What is different in a cluster with spread shards: its plan, its changing members and its clients.

package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"judge/history"
	"judge/rig"
)

var spread = flag.Bool("spread", false, "run clusters with spread shards")

const (
	replicasPerShard = 3
	// The shortest that a member accepts with the default election timeout.
	replaceAfter = 5 * time.Second
	// An absent member returns with its disk, during or after the replacement of its replicas.
	absenceMin = replaceAfter + time.Second
	absenceMax = replaceAfter + 4*time.Second

	spreadMembersMin = 5
	spreadMembersMax = 7

	// The appends of writeAcrossMove, which span the steps of a move without faults.
	pacedAppends = 30
	pacedGap     = 15 * time.Millisecond

	// A kill loses a server's counts of this time at most.
	tallyInterval = 500 * time.Millisecond
)

// The keys of cluster.coverage.
const (
	movedReplicas     = "replicas moved"
	relayedCalls      = "calls relayed"
	burstsAcrossMoves = "bursts across a move"
	triedRecoveries   = "recoveries tried"
	refusedRecoveries = "recoveries refused"
	lostMajorities    = "majorities lost"
	recoveredShards   = "shards recovered"
	salvagedAppends   = "appends salvaged"
)

// withSpreadShards draws a layout. Members come and go in every seed.
func (p plan) withSpreadShards(random *rand.Rand) plan {
	p = p.withShards(random)
	p.isSpread = true
	p.zones = rig.Pick(random.IntN, 0, 0, 3, 4)
	size := spreadMembersMin + random.IntN(spreadMembersMax-spreadMembersMin+1)
	// Half the calls of a smaller cluster, which leaves CPU time for the relay and for writeAcrossMove.
	p.pace = 2 * p.pace * time.Duration(size) / time.Duration(p.size)
	p.size = size
	p.chosen = slices.DeleteFunc(p.chosen, func(n nemesis) bool { return n.name == "membership" })
	p.chosen = append(p.chosen, nemesis{"membership", changeSpreadMembership, nil})
	if random.IntN(3) > 0 {
		p.chosen = append(p.chosen, nemesis{"cuts", injectCut, nil})
	}
	p.settings = append(p.settings, recoverAtStart)
	return p
}

// zone is the member's own name in a cluster without zones.
func (m *member) zone() string {
	if m.cluster.zones == 0 {
		return m.String()
	}
	return fmt.Sprint("zone-", m.Number%m.cluster.zones)
}

// changeSpreadMembership lets a member join, leave, die or stay away for too long, or removes a dead one.
func changeSpreadMembership(c *cluster, random *rand.Rand) rig.Heal {
	m, free, dead := c.victim(random), c.free(), c.dead()
	canAdd := len(free) > 0 && len(c.current()) < spreadMembersMax
	canGo := m.isVoter() && !m.isMoving() && len(c.where((*member).isVoter)) > spreadMembersMin
	switch {
	case !c.bootstrapped:
	case random.IntN(12) == 0:
		c.Note("absence", m)
		heal := rig.Pick(random.IntN, m.kill, m.pause)()
		c.holdOutage(rig.Between(random, absenceMin, absenceMax))
		heal()
	case len(dead) > 0 && random.IntN(5) == 0:
		c.Note("remove-dead", dead[0])
		dead[0].remove()
	case canAdd && (!canGo || random.IntN(3) == 0):
		m = rig.Pick(random.IntN, free...)
		c.Note("add", m)
		m.add()
	case canGo && c.canSpareVoter(true) && random.IntN(3) == 0:
		m.die()
	case canGo && c.canSpareVoter(false):
		c.Note("remove", m)
		m.remove()
	}
	return nil
}

// die destroys the member and its disk. The cluster is not notified.
func (m *member) die() {
	m.cluster.Note("death", m)
	m.current = false
	m.wipe()()
}

// isDead reports whether the member has died, and its removal has not been requested.
func (m *member) isDead() bool { return !m.current && m.lostVote && !m.leaving }

func (c *cluster) dead() []*member { return c.where((*member).isDead) }

// writeAcrossMove follows a change of a shard's membership with a slow burst, so that writes of this member are in flight
// when it gains or loses the replica. The bursts of other clients are too short for that.
func (m *member) writeAcrossMove(shard int) {
	c := m.cluster
	if !m.ready || m.writesAcrossMove || c.resting {
		return
	}
	m.writesAcrossMove = true
	c.Spawn(func() {
		m.burst(c.listIn(shard), pacedAppends, pacedGap)
		m.writesAcrossMove = false
	})
}

// collectTally adds the server's counts to those of the run.
func (m *member) collectTally() {
	if r := m.call("tally", readLimit); r.outcome == history.OK {
		numbers := r.numbers()
		m.cluster.Coverage.Add(rig.Counts{relayedCalls: numbers[0], burstsAcrossMoves: numbers[1]})
	}
}
