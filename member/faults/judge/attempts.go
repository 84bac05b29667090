// Attempts whose outcome a stall of the machine may spoil.

package main

import (
	"time"

	"judge/rig"
)

const (
	// A longer time between two responses of a member is a stall.
	responseGapMax = 100 * time.Millisecond
	// A valid election needs an election timeout of silence, which is 1 s. Stalls that add up to less than this explain none.
	stallsMin = 400 * time.Millisecond
)

// conclude makes attempts until one is conclusive, and returns their number. An attempt returns what was wrong, or "",
// and whether it has seen a valid cause of that. One wrong attempt without such a cause fails the run.
func (c *cluster) conclude(attempt func() (wrong string, isExplained bool)) (attempts int) {
	c.Await("a conclusive attempt", func() bool {
		attempts++
		switch wrong, isExplained := attempt(); {
		case wrong == "":
		case isExplained:
			c.Logf("INCONCLUSIVE %s", wrong)
			return false
		default:
			c.Fail("%s", wrong)
		}
		return true
	})
	return attempts
}

// watchStalls pings all members until stop, which returns the largest sum of stalls at one member. A ping passes through
// the raft thread and needs no peer, so neither a partition nor an election delays it.
func (c *cluster) watchStalls() (stop func() time.Duration) {
	var largest time.Duration
	watching, watchers := true, len(c.current())
	for _, m := range c.current() {
		last, sum := c.Now(), time.Duration(0)
		c.Spawn(func() {
			for watching {
				c.Sleep(rig.PollInterval)
				m.call("ping", readLimit)
				if gap := c.Now() - last; gap > responseGapMax {
					sum += gap
				}
				last, largest = c.Now(), max(largest, sum)
			}
			watchers--
		})
	}
	return func() time.Duration {
		for watching = false; watchers > 0; {
			c.Sleep(rig.PollInterval)
		}
		return largest
	}
}
