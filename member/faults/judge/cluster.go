// The cluster of a run, and how the goroutines of a run take turns.

package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// The number of addresses at which members can run.
	addressesMax = 9
	// On a tmpfs that only this run sees.
	dataDirectory = "/run/faults"
	pollInterval  = 20 * time.Millisecond
)

// A cluster is the state of a run. Every goroutine holds the mutex except while it waits (see unlocked), so code
// between two waits is atomic.
type cluster struct {
	mutex sync.Mutex
	began time.Time
	log   io.Writer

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

	faults counts
	// What shows that spread shards were put to the test.
	coverage counts
	problems []string
	// The keys of which a case has provoked a stale read. The check must reject these, and may reject others.
	staleKeys []int
}

func newCluster(log io.Writer) *cluster {
	c := &cluster{began: time.Now(), log: log, lastElectedIn: map[string]*member{}, criticalMoments: make(chan logLine), faults: counts{}, coverage: counts{}}
	c.setAsideValues = map[int]bool{}
	must(syscall.Mount("faults", "/run", "tmpfs", 0, ""))
	must(os.Mkdir(dataDirectory, 0o700))
	for number := range addressesMax {
		m := &member{cluster: c, number: number, port: peerPort}
		m.mountVolume()
		m.setDisk(diskHealthy, allFiles)
		c.members = append(c.members, m)
	}
	c.createNetwork()
	return c
}

// start bootstraps the cluster. From then on, a member that exits is restarted unless a fault holds it down.
func (c *cluster) start(size int, settings ...string) {
	c.settings = slices.Concat(settings, c.environment())
	c.logf("%d members, settings %v", size, c.settings)
	for _, m := range c.members[:size] {
		m.add()
	}
	if c.isSpread {
		c.spawn(c.watchOutages)
	}
	c.spawn(func() {
		for ; ; c.sleep(pollInterval) {
			for _, m := range c.current() {
				if m.process == nil && m.holds == 0 {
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
		m.awaitExit()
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
	return c.where(func(m *member) bool { return !m.current && !m.retired && !m.lostVote && m.process == nil })
}

func (c *cluster) others(than *member) []*member {
	return c.where(func(m *member) bool { return m.current && m != than })
}

// spawn starts a goroutine that holds the mutex.
func (c *cluster) spawn(work func()) {
	go func() {
		c.mutex.Lock()
		defer c.mutex.Unlock()
		work()
	}()
}

// unlocked lets other goroutines run during wait, which must not touch the cluster.
func (c *cluster) unlocked(wait func()) {
	c.mutex.Unlock()
	defer c.mutex.Lock()
	wait()
}

func (c *cluster) sleep(duration time.Duration) {
	c.unlocked(func() { time.Sleep(duration) })
}

// poll reports whether the condition has come true within the patience. It gives up early if the run has failed.
func (c *cluster) poll(condition func() bool) bool {
	for deadline := c.now() + *patience; !condition(); c.sleep(pollInterval) {
		if c.failed() || c.now() > deadline {
			return false
		}
	}
	return true
}

// await is poll, and fails the run if the condition does not come true.
func (c *cluster) await(what string, condition func() bool) bool {
	met := c.poll(condition)
	if !met && !c.failed() {
		c.fail("waited %v for %s", *patience, what)
	}
	return met
}

// now is the time since the run began.
func (c *cluster) now() time.Duration { return time.Since(c.began) }

func (c *cluster) logf(format string, arguments ...any) {
	fmt.Fprintf(c.log, "%7.3f %s\n", c.now().Seconds(), fmt.Sprintf(format, arguments...))
}

// note counts and logs an injected fault.
func (c *cluster) note(fault string, details ...any) {
	c.faults[fault]++
	c.logf("FAULT %s %v", fault, details)
}

func (c *cluster) fail(format string, arguments ...any) {
	c.logf("PROBLEM "+format, arguments...)
	c.problems = append(c.problems, fmt.Sprintf(format, arguments...))
}

func (c *cluster) failed() bool { return len(c.problems) > 0 }
