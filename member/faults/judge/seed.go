// A random run. The seed fixes its settings and the random numbers of its faults, but not their timing.

package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// The rounds of a run, in seconds. Faults overlap during a round; then all heal, and the cluster must recover.
var schedules = [][]time.Duration{{6, 6, 6}, {9, 9}, {4, 14}, {4, 6, 8}}

func runSeed(c *cluster, seed uint64) (summary string) {
	random := rand.New(rand.NewPCG(seed, 0))
	oneOf := func(choices ...int) int { return pick(random.IntN, choices...) }
	size, logBytes := oneOf(3, 5), oneOf(1<<10, 4<<10, 16<<10, 64<<10, 256<<10)
	c.start(size,
		fmt.Sprint("LOG_BYTES=", logBytes),
		fmt.Sprint("TIMEOUT_MS=", oneOf(300, 1500, 5000)),
		fmt.Sprint("COPY=", oneOf(0, 1)),
		fmt.Sprint("SNAPSHOT_PADDING=", oneOf(0, 0, 8)*logBytes),
		fmt.Sprint("RESTORE_DELAY_MS=", oneOf(0, 0, 50, 700)))
	c.startClients(time.Duration(oneOf(8, 12, 20)*size) * time.Millisecond)

	var chosen []nemesis
	var names []string
	for _, i := range random.Perm(len(nemeses))[:oneOf(2, 3, 3, 4, 5)] {
		chosen, names = append(chosen, nemeses[i]), append(names, nemeses[i].name)
	}
	// In a quarter of the seeds, faults hit the bootstrap.
	if random.IntN(4) > 0 {
		c.awaitRecovery()
	}
	var slowest time.Duration
	for _, seconds := range pick(random.IntN, schedules...) {
		if c.failed() {
			break
		}
		c.runRound(random, chosen, c.now()+seconds*time.Second)
		// Members must also catch up while nothing is written.
		if random.IntN(4) == 0 {
			c.resting = true
			slowest = max(slowest, c.awaitRecovery())
			c.resting = false
		}
		slowest = max(slowest, c.awaitRecovery())
	}
	return fmt.Sprintf("%d members; %s; slowest recovery %.1f s", size, strings.Join(names, ", "), slowest.Seconds())
}

// runRound lets each nemesis inject and heal one fault after another. It returns when all have healed.
func (c *cluster) runRound(random *rand.Rand, chosen []nemesis, end time.Duration) {
	running := len(chosen)
	for _, n := range chosen {
		random := rand.New(rand.NewPCG(random.Uint64(), 0))
		sleepUpTo := func(milliseconds ...int) {
			duration := time.Duration(random.IntN(pick(random.IntN, milliseconds...))) * time.Millisecond
			c.sleep(min(duration, end-c.now()))
		}
		c.spawn(func() {
			for sleepUpTo(2000); c.now() < end; sleepUpTo(300, 2000, 4000) {
				if heal := n.inject(c, random); heal != nil {
					sleepUpTo(200, 2500, 4000, 9000)
					c.logf("HEAL %s", n.name)
					heal()
				}
			}
			running--
		})
	}
	for c.sleep(end - c.now()); running > 0; {
		c.sleep(pollInterval)
	}
	c.logf("HEALED")
}
