// What an operator does during the faults of random runs.

package main

import (
	"math/rand/v2"
	"slices"
	"time"

	"judge/history"
	"judge/rig"
)

const (
	replicasMax = 2
	// After a move, the members that have not joined get this time to find the others without a new list.
	listUpdateDelay = 20 * time.Second
)

var operations = []nemesis{
	{"backups", takeBackup, awaitBackup},
	{"replicas", changeReplicas, nil},
	{"transfers", transferLeadership, awaitTransfer},
	{"moves", moveMember, nil},
}

func takeBackup(c *cluster, random *rand.Rand) rig.Heal {
	if m := c.victim(random); len(c.backups) < backupsMax {
		c.Note("backup", m)
		c.Spawn(func() { m.backUp() })
	}
	return nil
}

func awaitBackup(c *cluster, random *rand.Rand) {
	m := c.victim(random)
	c.Await("a backup at "+m.String(), func() bool { return m.backUp().outcome == history.OK })
}

// changeReplicas adds or removes a read replica. Faults hit replicas like other members.
func changeReplicas(c *cluster, random *rand.Rand) rig.Heal {
	replicas, free := c.where(func(m *member) bool { return m.current && m.isReplica }), c.free()
	switch {
	case !c.bootstrapped:
	case len(replicas) < replicasMax && len(free) > 0 && (len(replicas) == 0 || random.IntN(3) == 0):
		m := rig.Pick(random.IntN, free...)
		c.Note("add-replica", m)
		m.add()
		m.isReplica = true
	case len(replicas) > 0 && random.IntN(3) == 0:
		if m := rig.Pick(random.IntN, replicas...); m.joined && !m.leaving && !m.isMoving() {
			c.Note("remove-replica", m)
			m.remove()
		}
	}
	return nil
}

// transferLeadership asks any member for a transfer to any other, even to one that is dead or does not vote.
func transferLeadership(c *cluster, random *rand.Rand) rig.Heal {
	asked, target := rig.Pick(random.IntN, c.current()...), rig.Pick(random.IntN, c.current()...)
	c.Note("transfer", target)
	c.Spawn(func() { asked.transferTo(target) })
	return nil
}

func awaitTransfer(c *cluster, random *rand.Rand) {
	leader, _ := c.awaitLeader()
	targets := c.where(func(m *member) bool { return m.isVoter() && m != leader })
	if leader == nil || len(targets) == 0 {
		return
	}
	asked, target := rig.Pick(random.IntN, c.current()...), rig.Pick(random.IntN, targets...)
	c.Await("a transfer to "+target.String(), func() bool {
		return asked.transferTo(target) && target.status().leader == target.url()
	})
}

func (m *member) transferTo(target *member) bool {
	r := m.call("transfer "+target.url(), writeLimit)
	m.cluster.Logf("transfer to %v at %v: %v", target, m, r)
	return r.outcome == history.OK
}

// moveMember gives a member the next port. It is not wiped or removed meanwhile; all other faults hit it.
func moveMember(c *cluster, random *rand.Rand) rig.Heal {
	m := c.victim(random)
	if !c.bootstrapped || !m.joined || m.leaving || m.isMoving() || m.mayMoveLate {
		return nil
	}
	c.Note("move", m)
	m.movesFrom = m.port
	port := m.port + 1
	c.Spawn(func() {
		m.requestMove(port)
		m.restartUntilMoved(port)
		m.movesFrom = 0
		// A member that was cut off while it joined may know no present URL. A restart gives it a new list.
		c.Sleep(listUpdateDelay)
		injectAt(c.where(func(other *member) bool { return other.current && !other.joined }), (*member).kill)()
	})
	return nil
}

// requestMove asks random members until one confirms the move.
func (m *member) requestMove(port int) {
	for c := m.cluster; ; c.Sleep(50 * time.Millisecond) {
		asked := c.randomMember()
		r := asked.call("move "+m.url()+" "+m.urlAt(port), writeLimit)
		c.Logf("move %v at %v: %v", m, asked, r)
		if r.outcome == history.OK {
			return
		}
		m.mayMoveLate = m.mayMoveLate || r.outcome == history.Unknown
	}
}

// restartUntilMoved returns once the member lists itself at the new port.
func (m *member) restartUntilMoved(port int) {
	for c := m.cluster; ; c.Sleep(rig.PollInterval) {
		if m.port != port {
			// It is at the old port: at first, and again after each start that has failed for its URL.
			c.Sleep(rand.N(2 * time.Second))
			restart := m.kill()
			m.AwaitExit()
			m.port = port
			restart()
		}
		if s := m.status(); slices.Contains(slices.Concat(s.voters, s.replicas), m.urlAt(port)) {
			return
		}
	}
}
