// The cases in which a spread shard really loses its majority, and is recovered from a replica that lags.

package main

import (
	"fmt"
	"slices"
	"strings"

	"judge/history"
	"judge/rig"
)

const (
	// The shard whose survivor lags. Other shards may lose their majority too.
	laggingShard  = 0
	missedAppends = 10
)

// A loss is a survivor that is held down, and the two members that have the other replicas of its shard.
type loss struct {
	survivor        *member
	restartSurvivor rig.Heal
	majority        []*member
}

// recoverFromKilled kills the majority, so a plain recovery must succeed. The two members then return with their disks,
// and must set their replicas aside.
func recoverFromKilled(c *cluster) string {
	l := c.prepareLoss()
	if l == nil {
		return ""
	}
	c.Note("kill", l.majority)
	restart := injectAt(l.majority, (*member).kill)
	for _, m := range l.majority {
		m.AwaitExit()
	}
	l.restartSurvivor()
	began := c.Now()
	l.awaitRecovered(laggingShard)
	took := c.Now() - began
	restart()
	// This also compares the health of each member with the replicas that it has set aside.
	c.awaitRecovery()
	for _, m := range l.majority {
		if len(m.setAsideOnDisk().of(laggingShard)) == 0 && !c.Failed() {
			c.Fail("%v has not set its replica of shard %d aside", m, laggingShard)
		}
	}
	return fmt.Sprintf("recovered %.1f s after the kills", took.Seconds())
}

// recoverFromCutOff isolates the majority, which serves on. A recovery must be refused until both members are declared lost.
func recoverFromCutOff(c *cluster) string {
	l := c.prepareLoss()
	if l == nil {
		return ""
	}
	rest := c.where(func(m *member) bool { return m.current && !slices.Contains(l.majority, m) })
	c.Note("partition", l.majority, "and", rest)
	heal := c.FilterBothWays(rig.DropAll, l.majority, rest)
	l.restartSurvivor()
	began := c.Now()
	c.Await("a refusal with MaybeCutOff that names both members", func() bool {
		r := l.survivor.recover(laggingShard)
		names := func(m *member) bool { return strings.Contains(r.text, m.url()) }
		return strings.HasPrefix(r.text, "MaybeCutOff") && names(l.majority[0]) && names(l.majority[1])
	})

	fenced := l.declareLost()
	for shard := range c.shards {
		if len(fenced.of(shard)) > 1 {
			l.awaitRecovered(shard)
		}
	}
	took := c.Now() - began
	for _, m := range []*member{l.survivor, l.majority[0]} {
		c.Await("a write on each side", func() bool { return m.append(c.listIn(laggingShard)) })
	}
	heal()
	// This also waits until both members have exited as removed.
	c.awaitRecovery()
	for _, m := range l.majority {
		if setAside := m.setAsideOnDisk(); !slices.Equal(setAside, fenced.at(m)) && !c.Failed() {
			c.Fail("%v had the replicas %v, and has set aside %v", m, fenced.at(m), setAside)
		}
	}
	return fmt.Sprintf("recovered %.1f s after the cut", took.Seconds())
}

// prepareLoss lets one replica miss a move and acknowledged appends. It returns nil if the run has failed.
func (c *cluster) prepareLoss() *loss {
	// The survivor must keep its replica, however long the move takes.
	if !c.startSix(layout{shards: 4, keepsAbsentMembers: true}) {
		return nil
	}
	c.expectsSalvage = true
	homes := c.placed.of(laggingShard).homes()
	survivor, drained := homes[0], homes[1]
	c.Note("kill", survivor)
	l := &loss{survivor: survivor, restartSurvivor: survivor.kill()}
	survivor.AwaitExit()

	c.Note("remove", drained)
	c.Await("the removal of "+drained.String(), func() bool {
		// A removal is refused while a shard elects a leader.
		if !drained.leaving {
			drained.remove()
		}
		listsDrained := func(m *member) bool { return slices.Contains(m.status().voters, drained.url()) }
		return !drained.current && !slices.ContainsFunc(c.others(survivor), listsDrained)
	})
	l.majority = c.placementOnDisk().of(laggingShard).where(func(r replica) bool { return r.home != survivor }).homes()
	if len(l.majority) != replicasPerShard-1 && !c.Failed() {
		c.Fail("shard %d has its other replicas at %v after the move", laggingShard, l.majority)
	}
	for range missedAppends {
		c.Await("a write without the survivor", func() bool { return homes[2].append(c.listIn(laggingShard)) })
	}
	if c.Failed() {
		return nil
	}
	return l
}

// declareLost fences the majority, and returns all replicas of its members.
func (l *loss) declareLost() (fenced placement) {
	c := l.survivor.cluster
	c.Note("declare-lost", l.majority)
	for _, m := range l.majority {
		m.leaving, m.retired = true, true
		fenced = append(fenced, m.replicasOnDisk()...)
	}
	c.lostReplicas = append(c.lostReplicas, fenced...)
	remaining := urlsOf(l.majority)
	c.Await("declare_lost to succeed", func() bool {
		r := l.survivor.call("declare-lost "+strings.Join(remaining, " "), recoverLimit)
		c.Logf("declare %v lost: %v", remaining, r)
		// A call with an unknown outcome may have removed some of the members.
		if voters := l.survivor.status().voters; voters != nil {
			remaining = slices.DeleteFunc(remaining, func(url string) bool { return !slices.Contains(voters, url) })
		}
		return r.outcome == history.OK || len(remaining) == 0
	})
	return fenced
}

// awaitRecovered repeats the call until the shard is recovered. A call with an unknown outcome may have done that.
func (l *loss) awaitRecovered(shard int) {
	c, mayBeApplied := l.survivor.cluster, false
	c.Await(fmt.Sprint("the recovery of shard ", shard), func() bool {
		r := l.survivor.recover(shard)
		if r.outcome == history.OK && shard == laggingShard && r.text != l.survivor.url() {
			c.Fail("shard %d goes on from %s, and not from %v", shard, r.text, l.survivor)
		}
		mayBeApplied = mayBeApplied || r.outcome == history.Unknown
		return r.outcome == history.OK || mayBeApplied && slices.Contains(c.recovered, shard)
	})
}
