// A random run. The seed fixes its settings and the random numbers of its faults, but not their timing.
//
// With -shards a seed runs 1, 2, 5 or 16 shards, without read replicas and transfers. With -spread half of the seeds
// have zones, about half of the calls are relayed, and further faults cut single pairs of members.
//
// A seed fixes the number of members, two to five families of faults, and up to four operations: backups, read replicas,
// leadership transfers and URL changes. In half of the seeds the state is in a database, which loses some unsynced writes
// at each kill. Half of the seeds end with an impairment of one member: slow fsyncs, repeated pauses, a full volume, a slow
// uplink, or with shards a dead link. Spread shards have three replicas on 5 to 7 members, which join, are drained, die or
// return late in every seed.

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"judge/rig"
)

// The rounds of a run, in seconds. Faults overlap during a round; then all heal, and the cluster must recover.
var schedules = [][]time.Duration{{6, 6, 6}, {9, 9}, {4, 14}, {4, 6, 8}}

// A plan is what a seed fixes before the run begins.
type plan struct {
	layout
	size        int
	settings    []string
	hasDatabase bool
	pace        time.Duration
	chosen      []nemesis
}

func drawPlan(random *rand.Rand) (p plan) {
	oneOf := func(choices ...int) int { return rig.Pick(random.IntN, choices...) }
	logBytes, database := oneOf(1<<10, 4<<10, 16<<10, 64<<10, 256<<10), oneOf(0, 1)
	p.size, p.hasDatabase = oneOf(3, 5), database == 1
	p.settings = []string{
		fmt.Sprint("LOG_BYTES=", logBytes),
		fmt.Sprint("TIMEOUT_MS=", oneOf(shortTimeoutMs, 1500, 5000)),
		fmt.Sprint("DATABASE=", database),
		fmt.Sprint("COPY=", oneOf(0, 1)),
		fmt.Sprint("SNAPSHOT_PADDING=", oneOf(0, 0, 8)*logBytes),
		fmt.Sprint("RESTORE_DELAY_MS=", oneOf(0, 0, 50, 700)),
	}
	p.pace = time.Duration(oneOf(8, 12, 20)*p.size) * time.Millisecond
	for _, i := range random.Perm(len(nemeses))[:oneOf(2, 3, 3, 4, 5)] {
		p.chosen = append(p.chosen, nemeses[i])
	}
	for _, operation := range operations {
		if oneOf(0, 1) == 1 {
			p.chosen = append(p.chosen, operation)
		}
	}
	return p
}

func (p plan) String() string {
	var names []string
	for _, n := range p.chosen {
		names = append(names, n.name)
	}
	state := "in memory"
	if p.hasDatabase {
		state = "in a database"
	}
	size := fmt.Sprint(p.size, " members")
	if p.shards > 0 {
		size += fmt.Sprintf(", shards: %d, raft threads: %d", p.shards, p.raftThreads)
	}
	if p.zones > 0 {
		size += fmt.Sprint(", zones: ", p.zones)
	}
	return fmt.Sprintf("%s, state %s; %s", size, state, strings.Join(names, ", "))
}

func runSeed(c *cluster, seed uint64) (summary string) {
	random := rig.NewRandom(seed)
	p := drawPlan(random)
	if *sharded {
		p = p.withShards(random)
	} else if *spread {
		p = p.withSpreadShards(random)
	}
	c.useLayout(p.layout)
	c.start(p.size, p.settings...)
	c.startClients(p.pace)
	if c.isSpread {
		c.startOperator()
	}
	// In a quarter of the seeds, faults hit the bootstrap.
	if random.IntN(4) > 0 {
		c.awaitRecovery()
	}
	var slowest time.Duration
	for _, seconds := range rig.Pick(random.IntN, schedules...) {
		if c.Failed() {
			break
		}
		c.runRound(random, p.chosen, c.Now()+seconds*time.Second)
		// Members must also catch up while nothing is written.
		if random.IntN(4) == 0 {
			c.resting = true
			slowest = max(slowest, c.awaitRecovery())
			c.resting = false
		}
		slowest = max(slowest, c.awaitRecovery())
	}
	for _, n := range p.chosen {
		if n.verify != nil && !c.Failed() {
			n.verify(c, random)
		}
	}
	summary = fmt.Sprintf("%v; slowest recovery %.1f s", p, slowest.Seconds())
	if !c.Failed() && len(c.where((*member).isVoter)) >= 3 && random.IntN(2) == 0 {
		summary += "; " + c.impairForGood(random)
	}
	return summary
}

// runRound lets each nemesis inject and heal one fault after another. It returns when all have healed.
func (c *cluster) runRound(random *rand.Rand, chosen []nemesis, end time.Duration) {
	running := len(chosen)
	for _, n := range chosen {
		random := rig.NewRandom(random.Uint64())
		upTo := func(milliseconds ...int) time.Duration {
			duration := time.Duration(random.IntN(rig.Pick(random.IntN, milliseconds...))) * time.Millisecond
			return min(duration, end-c.Now())
		}
		hold := c.Sleep
		if slices.Contains(stoppingFamilies, n.name) {
			hold = c.holdOutage
		}
		c.Spawn(func() {
			for c.Sleep(upTo(2000)); c.Now() < end; c.Sleep(upTo(300, 2000, 4000)) {
				if heal := n.inject(c, random); heal != nil {
					hold(upTo(200, 2500, 4000, 9000))
					c.Logf("HEAL %s", n.name)
					heal()
				}
			}
			running--
		})
	}
	for c.Sleep(end - c.Now()); running > 0; {
		c.Sleep(rig.PollInterval)
	}
	c.Logf("HEALED")
}
