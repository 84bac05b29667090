// The judge's own record of which spread shards have lost their majority. It does not rely on what the members report.

package main

import (
	"slices"
	"time"
)

const (
	// The members count a peer as stopped after 5 s. The judge may notice an exit later than they do.
	lossTime = 4 * time.Second
	// A seed restarts members after this time if a shard lacks its majority without them.
	sharedOutageMax = 2500 * time.Millisecond
	// The other members may not notice a process that runs for a shorter time.
	uptimeMin = time.Second

	outageInterval = 100 * time.Millisecond
)

// These families of faults can leave a member without a process.
var stoppingFamilies = []string{"crashes", "disks", "space", "wipes", "ambushes"}

// The outages are those since the replicas were last in place.
type outages struct {
	// The replicas whose disks were wiped, or whose members were declared lost.
	lostReplicas placement
	// The shards that have been without a majority for long enough to be recovered.
	lostShards []int
}

// isDown is also true while the process exits or starts, because it does not listen then.
func (m *member) isDown() bool { return m.joined && (!m.ready || m.holds > 0) }

func (m *member) hasBeenDownFor(duration, now time.Duration) bool {
	return m.isDown() && now-m.lastSeenUp >= duration
}

// watchOutages updates the record until the run ends.
func (c *cluster) watchOutages() {
	for ; ; c.Sleep(outageInterval) {
		c.recordOutages()
	}
}

func (c *cluster) recordOutages() {
	now := c.Now()
	for _, m := range c.members {
		if m.isDown() {
			m.lastSeenDown = now
		} else if now-m.lastSeenDown >= uptimeMin {
			m.lastSeenUp = now
		}
	}
	for _, shard := range c.shardsWithoutMajority(c.placementOnDisk(), lossTime, now) {
		if !slices.Contains(c.lostShards, shard) {
			c.Logf("LOST the majority of shard %d", shard)
			c.lostShards = append(c.lostShards, shard)
			c.Coverage[lostMajorities]++
			// A recovery may leave a single replica, so no further disk is wiped.
			c.awaitsRepair = true
		}
	}
}

// shardsWithoutMajority returns the shards of which half the voters may be lost, or have been down for this duration.
func (c *cluster) shardsWithoutMajority(onDisk placement, duration, now time.Duration) (shards []int) {
	for shard := range c.shards {
		homes := onDisk.without(c.lostReplicas).of(shard).homes()
		if c.placed == nil {
			// An initial replica is a voter before it has a directory.
			homes = c.current()
		}
		gone := len(c.lostReplicas.of(shard))
		all := gone + len(homes)
		for _, m := range homes {
			if m.hasBeenDownFor(duration, now) {
				gone++
			}
		}
		// The directories of joining and of dropped replicas do not make the majority larger.
		if gone > 0 && 2*gone >= min(all, replicasPerShard) {
			shards = append(shards, shard)
		}
	}
	return shards
}

// holdOutage waits while a fault keeps members down. It returns early if a recovery could soon succeed.
func (c *cluster) holdOutage(duration time.Duration) {
	for end := c.Now() + duration; c.Now() < end; c.Sleep(min(outageInterval, end-c.Now())) {
		if c.isSpread && len(c.shardsWithoutMajority(c.placementOnDisk(), sharedOutageMax, c.Now())) > 0 {
			return
		}
	}
}
