// The cluster of a run.

package main

import (
	"os"
	"slices"

	"judge/rig"
)

// The number of addresses at which members can run.
const addressesMax = 9

// A cluster is the state of a run.
type cluster struct {
	*rig.Run

	layout
	members []*member
	// Environment variables of the servers: see ../src/settings.rs.
	settings []string
	// The member that has last logged its election: in any group, and by the prefix of the group's log lines.
	lastElected   *member
	lastElectedIn map[string]*member
	// The elections that members have begun because their leader told them to.
	transfers int
	// Receives the line at the moment that a member logs an election, a snapshot or a membership change.
	criticalMoments chan logLine
	// All initial members have served.
	bootstrapped bool
	// The replicas of spread shards after the last recovery, and whether a disk has been lost since.
	placed       placement
	awaitsRepair bool

	outages
	recoveries
	workload
	// The backups that members have completed, and the number of requests.
	backups     []*backup
	backupCalls int

	// The keys of which a case has provoked a stale read. The check must reject these, and may reject others.
	staleKeys []int
}

func newCluster(run *rig.Run) *cluster {
	c := &cluster{Run: run, lastElectedIn: map[string]*member{}, criticalMoments: make(chan logLine)}
	c.setAsideValues = map[int]bool{}
	for _, host := range run.CreateHosts(addressesMax, volumeBytes) {
		m := &member{Host: host, cluster: c, port: rig.PeerPort}
		rig.Must(os.WriteFile(m.bulkFile(), nil, 0o600))
		m.setDisk(diskHealthy, allFiles)
		c.members = append(c.members, m)
	}
	return c
}

// start bootstraps the cluster. From then on, a member that exits is restarted unless a fault holds it down.
func (c *cluster) start(size int, settings ...string) {
	c.settings = slices.Concat(settings, c.environment())
	c.Logf("%d members, settings %v", size, c.settings)
	for _, m := range c.members[:size] {
		m.add()
	}
	if c.isSpread {
		c.Spawn(c.watchOutages)
	}
	c.Spawn(func() {
		for ; ; c.Sleep(rig.PollInterval) {
			for _, m := range c.current() {
				if !m.HasProcess() && m.holds == 0 {
					m.start()
				}
			}
		}
	})
}

func (c *cluster) shutDown() {
	for _, m := range c.members {
		m.kill()
	}
	for _, m := range c.members {
		m.AwaitExit()
	}
}

func (c *cluster) where(matches func(*member) bool) []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return !matches(m) })
}

// current returns the members that should run.
func (c *cluster) current() []*member {
	return c.where(func(m *member) bool { return m.current })
}

// free returns the addresses at which a member can be added.
func (c *cluster) free() []*member {
	return c.where(func(m *member) bool { return !m.current && !m.retired && !m.lostVote && !m.HasProcess() })
}

func (c *cluster) others(than *member) []*member {
	return c.where(func(m *member) bool { return m.current && m != than })
}
