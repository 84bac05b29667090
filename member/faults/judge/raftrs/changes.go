// What an operator does to create the cluster, and to change its members.

package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"judge/rig"
)

// The pause before a removal with an unknown outcome is requested again.
const removalInterval = 100 * time.Millisecond

func (c *cluster) create() {
	m := c.newMember(1, nil)
	m.launch("--create", "--secret", secretFile)
	m.isStopping = true
	m.awaitExit("--create")
	m.start()
	c.startClients()
	c.awaitService(c.voters)
}

// change returns when the present members agree about its outcome.
func (c *cluster) change(change change) {
	if len(change.members) == 0 || c.Failed() {
		return
	}
	c.callBeforeFault()
	c.Note(change.name(), change.members)
	switch change.kind {
	case join:
		c.join(change.members, change.interruption)
	case remove:
		c.remove(c.withIDs(change.members))
	case loseDisk:
		lost := c.withIDs(change.members)
		c.inParallel(lost, (*member).loseDisk)
		c.remove(lost)
	}
	c.awaitEach(c.present(), "to name the voters", (*member).checkVoters)
}

func (c *cluster) join(ids []id, interruption time.Duration) {
	seeds := c.present()
	for _, id := range ids {
		c.newMember(id, seeds[int(id)%len(seeds)]).start()
	}
	if interruption > 0 {
		c.Sleep(interruption)
		crash.inject(c, c.withIDs(ids))
	}
}

// loseDisk starts the member with an empty directory, both without and with --join. It must exit, and serve no client.
func (m *member) loseDisk() {
	c := m.cluster
	m.kill()
	m.deleteData()
	m.hasLostDisk = true
	seeds := []*member{nil}
	// Behind a partition, a join could only time out.
	if !slices.Contains(c.absent, m) {
		seeds = append(seeds, without(c.present(), []*member{m})[0])
	}
	for _, m.seed = range seeds {
		if !c.Failed() {
			m.start()
			c.Await(fmt.Sprint("the exit of ", m, " without its data"), func() bool {
				m.get(c.sharedKey())
				return !m.runs
			})
		}
	}
	m.isGone = true
}

// remove requests all removals at the same time.
func (c *cluster) remove(leaving []*member) {
	c.inParallel(leaving, (*member).requestRemoval)
	c.voters = without(c.voters, leaving)
	for _, m := range without(leaving, c.absent) {
		m.awaitExit("its removal")
		m.isGone = true
	}
}

// requestRemoval asks random members, also those that leave, until one confirms the removal.
func (m *member) requestRemoval() {
	c := m.cluster
	m.isLeaving = true
	c.Await(fmt.Sprint("the removal of ", m), func() bool {
		asked := rig.Pick(rand.IntN, c.present()...)
		r := asked.call(http.MethodDelete, fmt.Sprint("/members/", m.id), "")
		c.Logf("remove %v at %v: %v", m, asked, r)
		if r.status != http.StatusOK {
			asked.expectUnavailable(r)
			c.Sleep(removalInterval)
			return false
		}
		if s, responds := asked.status(); responds && slices.Contains(s.voters, m.id) {
			c.Fail("%v has confirmed the removal of %v, and names the voters %v", asked, m, s.voters)
		}
		return true
	})
}

// awaitLateExit is for a member that was removed during its absence. Only the members that it has known can notify it,
// and it must not trust a minority of them. If too few of them are left, the operator has to stop it.
func (m *member) awaitLateExit(known []*member) {
	c := m.cluster
	left := len(known) - len(without(known, c.present()))
	if 2*left > len(known) {
		m.awaitExit("its removal during its absence")
	} else {
		m.kill()
	}
	m.isGone = true
}
