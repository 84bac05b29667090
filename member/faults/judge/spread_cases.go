// The cases with spread shards.

package main

import (
	"fmt"
	"slices"
	"time"

	"judge/history"
	"judge/rig"
)

// These always run with spread shards.
var spreadCases = []string{"dead-member", "zone", "majority-killed", "majority-cut-off"}

// startSix starts a cluster with clients, and reports whether its replicas are in place.
func (c *cluster) startSix(l layout) bool {
	l.raftThreads, l.isSpread = 1, true
	c.useLayout(l)
	c.start(6, fmt.Sprint("LOG_BYTES=", 64<<10))
	c.startClients(200 * time.Millisecond)
	c.awaitRecovery()
	return !c.Failed()
}

// loseMember destroys the leader of the root group, so the repair also needs a new planner. Every shard must get three
// replicas again.
func loseMember(c *cluster) string {
	if !c.startSix(layout{shards: 8}) {
		return ""
	}
	c.startOperator()
	victim, _ := c.awaitLeader()
	if victim == nil {
		return ""
	}
	lost := len(c.placed.at(victim))
	victim.die()
	recovery := c.awaitRecovery()
	c.Await("a backup", func() bool { return c.randomMember().backUp().outcome == history.OK })
	return fmt.Sprintf("%d replicas lost, and replaced after %.1f s", lost, recovery.Seconds())
}

// cutOffZone isolates the zone of the root group's leader. The other zones must serve every shard, and no replica may be
// created or deleted on either side, also when the partition heals.
func cutOffZone(c *cluster) string {
	if !c.startSix(layout{shards: 8, zones: 3}) {
		return ""
	}
	c.startOperator()
	leader, _ := c.awaitLeader()
	if leader == nil {
		return ""
	}
	before := c.placed
	checkPlacement := func() {
		if now := c.placementOnDisk(); !c.Failed() && !slices.Equal(now, before) {
			c.Fail("replicas have moved: %v are new, and %v are gone", now.without(before), before.without(now))
		}
	}
	c.repeat(100*time.Millisecond, checkPlacement)

	inside := c.where(func(m *member) bool { return m.current && m.zone() == leader.zone() })
	outside := c.where(func(m *member) bool { return m.current && m.zone() != leader.zone() })
	awaitService := func() {
		for _, m := range outside {
			served := map[int]bool{}
			c.Await("every shard to serve at "+m.String(), func() bool { return m.probeShards(served) == "" })
		}
	}
	c.Note("partition", inside, "and", outside)
	began := c.Now()
	heal := c.FilterBothWays(rig.DropAll, inside, outside)
	c.Await("a dropped packet in each direction", c.EveryRuleHasMatched)
	awaitService()
	served := c.Now() - began
	// Without a leader the root group could move nothing anyway.
	c.Await("a new leader of the root group", func() bool { return slices.Contains(urlsOf(outside), outside[0].status().leader) })
	c.Sleep(replaceAfter * 3 / 2)
	awaitService()
	heal()
	lasted := c.Now() - began
	c.awaitRecovery()
	checkPlacement()
	return fmt.Sprintf("cut off for %.1f s, all shards served after %.1f s", lasted.Seconds(), served.Seconds())
}
