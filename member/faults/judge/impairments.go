// Impairments that last until the end of a run. The cluster must do as well as if the impaired member were dead.
//
// A member with slow fsyncs or pauses, and both ends of a dead link, must also be reported as impaired, and lead
// nothing.

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"judge/rig"
)

const (
	// A write and its fsync take 400 ms in this mode of ../disk.c.
	diskIsSlow = 40
	// The shortest timeout of calls that a seed draws is below that time.
	shortTimeoutMs = 300
	// A stuttering member is paused for most of each period.
	stutterPause = 700 * time.Millisecond
	stutterRun   = 100 * time.Millisecond
)

// An impairment is in force. The other fields say what must follow from it.
type impairment struct {
	name string
	// The members that must give up all their leaderships.
	followers []*member
	// The kind of problem that must be reported for these members, or "".
	problem string
	// This member need not serve. Its impairment ends before the final states are compared.
	excused *member
	heal    rig.Heal
}

// impairForGood returns a summary.
func (c *cluster) impairForGood(random *rand.Rand) string {
	voters := c.where((*member).isVoter)
	random.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	if leader := slices.Index(voters, c.lastElected); leader > 0 {
		voters[0], voters[leader] = voters[leader], voters[0]
	}
	began := c.Now()
	i := c.drawImpairment(random, voters[0], voters[1])
	c.Note("lasting-"+i.name, voters[:2])
	if i.problem != "" {
		c.Await(fmt.Sprint("a report of ", i.problem, " for ", i.followers), func() bool { return c.isReported(i) })
	}
	for _, m := range i.followers {
		c.Await(m.String()+" to lead nothing", func() bool { return m.call("led", readLimit).text == "0" })
	}
	for _, m := range c.others(i.excused) {
		served := map[int]bool{}
		c.Await(fmt.Sprint(m, " to serve beside ", i.name), func() bool { return m.probeShards(served) == "" })
	}
	took := c.Now() - began
	if i.excused != nil {
		i.heal()
		c.awaitRecovery()
	}
	return fmt.Sprintf("served beside %s after %.1f s", i.name, took.Seconds())
}

func (c *cluster) drawImpairment(random *rand.Rand, m, other *member) impairment {
	one, pair := []*member{m}, []*member{m, other}
	// Only members with shards notice each of the further kinds of broken links.
	kinds := 4
	if c.shards > 0 {
		kinds = 7
	}
	switch random.IntN(kinds) {
	case 0:
		slow := impairment{name: "slow-disk", followers: one, problem: "slow_member"}
		slow.heal = m.setDisk(diskIsSlow, allFiles)
		// A member applies only what it has persisted, so its calls cannot end before one fsync.
		if slices.Contains(c.settings, fmt.Sprint("TIMEOUT_MS=", shortTimeoutMs)) {
			slow.excused = m
		}
		return slow
	case 1:
		return impairment{name: "stutter", followers: one, problem: "slow_member", excused: m, heal: m.stutter()}
	case 2:
		return impairment{name: "full-disk", excused: m, heal: m.fill()}
	case 3:
		m.limitUplink("3mbit")
		c.Filter("numgen random mod 50 < 1 drop", one, pair[1:])
		return impairment{name: "poor-link"}
	case 4:
		c.Filter(rig.DropAll, one, pair[1:])
		return impairment{name: "one-way-link", followers: pair, problem: "broken_link"}
	default:
		c.FilterBothWays(rig.DropAll, one, pair[1:])
		return impairment{name: "broken-link", followers: pair, problem: "broken_link"}
	}
}

// isReported reports whether any member names the impairment with all its members.
func (c *cluster) isReported(i impairment) bool {
	for _, m := range c.others(i.excused) {
		for _, problem := range strings.Split(m.call("problems", readLimit).text, "\t") {
			words := strings.Fields(problem)
			isMissing := func(url string) bool { return !slices.Contains(words, url) }
			if slices.Contains(words, i.problem) && !slices.ContainsFunc(urlsOf(i.followers), isMissing) {
				return true
			}
		}
	}
	return false
}

// stutter pauses the member again and again, each time for less than an election timeout.
func (m *member) stutter() rig.Heal {
	isOn := true
	m.cluster.Spawn(func() {
		for ; isOn; m.cluster.Sleep(stutterRun) {
			m.Signal(syscall.SIGSTOP)
			m.cluster.Sleep(stutterPause)
			m.Signal(syscall.SIGCONT)
		}
	})
	return func() { isOn = false }
}
