// Measures the pause of writes after the leader is killed.
//
// This case is for an idle machine. It kills the leader 100 times (-kills) with 3 and with 5 members, and prints the median
// and the range of the longest pause of writes at any survivor.

package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

var kills = flag.Int("kills", 100, "how often the case failover kills the leader of 3 members, and then that of 5")

const (
	// Each member has one client that pauses so long between writes. A pause below 1.5 times this cannot be measured.
	failoverPace = 15 * time.Millisecond
	// A member that has returned is connected to all others within this time.
	settlingTime = 250 * time.Millisecond
)

func measureFailover(c *cluster) string {
	// A short log makes each restart quick.
	c.start(3, fmt.Sprint("LOG_BYTES=", 64<<10))
	c.awaitRecovery()
	var summaries []string
	for _, size := range []int{3, 5} {
		for _, m := range c.members[len(c.current()):size] {
			m.add()
		}
		c.awaitRecovery()
		pauses, repeated := c.measurePauses()
		if c.Failed() {
			break
		}
		slices.Sort(pauses)
		median := (pauses[(*kills-1)/2] + pauses[*kills/2]) / 2
		summaries = append(summaries, fmt.Sprintf("%d members: median %.3f s (%.3f to %.3f), %d of %d with a second election",
			size, median.Seconds(), pauses[0].Seconds(), pauses[*kills-1].Seconds(), repeated, *kills))
	}
	return strings.Join(summaries, "; ")
}

// measurePauses returns, for each kill, the longest time between two acknowledged writes at any surviving member, and
// the number of kills that have cost more than one term.
func (c *cluster) measurePauses() (pauses []time.Duration, repeated int) {
	type writer struct{ lastCall, lastAck, longestGap time.Duration }
	writers, measuring := map[*member]*writer{}, true
	defer func() { measuring = false }()
	for _, m := range c.current() {
		w := &writer{}
		writers[m] = w
		c.Spawn(func() {
			for ; measuring; c.Sleep(failoverPace/2 + rand.N(failoverPace)) {
				if called := c.Now(); m.ready && m.put(c.register()) {
					*w = writer{called, c.Now(), max(w.longestGap, c.Now()-w.lastAck)}
				}
			}
		})
	}
	for range *kills {
		// Spreads the kills over the heartbeat interval.
		c.Sleep(settlingTime + rand.N(100*time.Millisecond))
		leader, term := c.awaitLeader()
		if leader == nil {
			break
		}
		for _, w := range writers {
			w.longestGap = 0
		}
		c.Note("kill", leader)
		restart := leader.kill()
		leader.AwaitExit()
		exited, pause := c.Now(), time.Duration(0)
		for _, m := range c.others(leader) {
			c.Await("a write after the kill", func() bool { return writers[m].lastCall > exited })
			pause = max(pause, writers[m].longestGap)
		}
		c.Logf("PAUSE %v", pause)
		pauses = append(pauses, pause)
		if c.others(leader)[0].status().term > term+1 {
			repeated++
		}
		restart()
		c.awaitRecovery()
	}
	return pauses, repeated
}
