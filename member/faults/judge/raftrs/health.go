// What must hold once a fault has healed.

package main

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"judge/rig"
)

// The pause between two checks of a member, beyond rig.PollInterval.
const probeInterval = 130 * time.Millisecond

// awaitEach fails the run unless each member passes a check within the patience. A check returns its obstacle, or "".
func (c *cluster) awaitEach(members []*member, what string, check func(*member) string) {
	if c.Failed() {
		return
	}
	c.inParallel(members, func(m *member) {
		var obstacle string
		passes := func() bool {
			if obstacle = check(m); obstacle != "" {
				c.Sleep(probeInterval)
			}
			return obstacle == ""
		}
		if !c.Poll(passes) && !c.Failed() {
			c.Fail("waited %v for %v %s: %s", *rig.Patience, m, what, obstacle)
			c.logStatuses()
		}
	})
}

func (c *cluster) logStatuses() {
	for _, m := range c.voters {
		c.Logf("STATUS of %v: %q", m, m.call(http.MethodGet, "/status", ""))
	}
}

// awaitRecovery waits until all members serve, name the right voters, and have the same map.
func (c *cluster) awaitRecovery() {
	c.awaitService(c.voters)
	c.awaitEach(c.voters, "to name the voters", (*member).checkVoters)
	c.compareDigests()
	if !c.Failed() {
		c.Logf("RECOVERED")
	}
}

func (c *cluster) awaitService(members []*member) {
	c.awaitEach(members, "to serve", func(m *member) string {
		if s, _ := m.status(); s.leader == 0 {
			return "it names no leader"
		}
		if !m.set(c.uniqueKey()) || !m.get(c.sharedKey()) {
			return "a write or a read fails"
		}
		return ""
	})
}

// awaitCatchUp waits until each member has applied what any has applied now. It adds no entry to the log.
func (c *cluster) awaitCatchUp() {
	var goal int
	c.awaitEach(c.voters, "to respond", func(m *member) string {
		s, responds := m.status()
		if !responds {
			return "it has no status"
		}
		goal = max(goal, s.applied)
		return ""
	})
	c.awaitEach(c.voters, "to catch up", func(m *member) string {
		if s, _ := m.status(); s.applied < goal {
			return fmt.Sprint("it has applied ", s.applied, " of ", goal, " entries")
		}
		return m.checkVoters()
	})
}

func (m *member) checkVoters() string {
	s, responds := m.status()
	if !responds {
		return "it has no status"
	}
	if !slices.Equal(s.voters, idsOf(m.cluster.voters)) || len(s.learners) > 0 {
		return fmt.Sprint("it names the voters ", s.voters, " and the learners ", s.learners)
	}
	return ""
}

// compareDigests lets the clients rest. Writes with an unknown outcome may still be applied, so it repeats until all
// digests are of one index.
func (c *cluster) compareDigests() {
	if c.Failed() {
		return
	}
	c.resting = true
	defer func() { c.resting = false }()
	c.Await("digests of one index", func() bool {
		first, isKnown := c.voters[0].digest()
		for _, m := range c.voters[1:] {
			next, isNextKnown := m.digest()
			if !isKnown || !isNextKnown || next.applied != first.applied {
				return false
			}
			if next != first {
				c.Fail("%v and %v have different digests at index %d", c.voters[0], m, first.applied)
			}
		}
		return isKnown
	})
}

type digest struct {
	applied int
	hash    string
}

// digest is not known if the member has applied an entry meanwhile.
func (m *member) digest() (d digest, isKnown bool) {
	before, respondsBefore := m.status()
	r := m.call(http.MethodGet, "/digest", "")
	after, respondsAfter := m.status()
	return digest{after.applied, r.text}, respondsBefore && respondsAfter && r.status == http.StatusOK && before.applied == after.applied
}
