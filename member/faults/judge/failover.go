// Measures the pause of writes after the leader is killed.

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	killsPerSize = 20
	// Each member has one client that pauses so long between writes. A pause below 1.5 times this cannot be measured.
	failoverPace = 15 * time.Millisecond
)

func measureFailover(c *cluster) string {
	c.start(3)
	c.awaitRecovery()
	var summaries []string
	for _, size := range []int{3, 5} {
		for _, m := range c.members[len(c.current()):size] {
			m.add()
		}
		c.awaitRecovery()
		pauses := c.measurePauses()
		if c.failed() {
			break
		}
		slices.Sort(pauses)
		median := (pauses[(killsPerSize-1)/2] + pauses[killsPerSize/2]) / 2
		summaries = append(summaries, fmt.Sprintf("%d members: median %.3f s (%.3f to %.3f)",
			size, median.Seconds(), pauses[0].Seconds(), pauses[killsPerSize-1].Seconds()))
	}
	return strings.Join(summaries, "; ")
}

// measurePauses returns, for each kill, the longest time between two acknowledged writes at any surviving member.
func (c *cluster) measurePauses() (pauses []time.Duration) {
	type writer struct{ lastCall, lastAck, longestGap time.Duration }
	writers, measuring := map[*member]*writer{}, true
	defer func() { measuring = false }()
	for _, m := range c.current() {
		w := &writer{}
		writers[m] = w
		c.spawn(func() {
			for ; measuring; c.sleep(failoverPace/2 + rand.N(failoverPace)) {
				if called := c.now(); m.ready && m.put(c.register()) {
					*w = writer{called, c.now(), max(w.longestGap, c.now()-w.lastAck)}
				}
			}
		})
	}
	for range killsPerSize {
		// Lets the restarted member settle, and spreads the kills over the heartbeat interval.
		c.sleep(time.Second + rand.N(100*time.Millisecond))
		leader, _ := c.awaitLeader()
		if leader == nil {
			break
		}
		for _, w := range writers {
			w.longestGap = 0
		}
		c.note("kill", leader)
		restart := leader.kill()
		leader.awaitExit()
		exited, pause := c.now(), time.Duration(0)
		for _, m := range c.others(leader) {
			c.await("a write after the kill", func() bool { return writers[m].lastCall > exited })
			pause = max(pause, writers[m].longestGap)
		}
		c.logf("PAUSE %v", pause)
		pauses = append(pauses, pause)
		restart()
		c.awaitRecovery()
	}
	return pauses
}
