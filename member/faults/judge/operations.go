// What an operator does during the faults of random runs.

package main

import "math/rand/v2"

const replicasMax = 2

var operations = []nemesis{
	{"backups", takeBackup, awaitBackup},
	{"replicas", changeReplicas, nil},
	{"transfers", transferLeadership, awaitTransfer},
}

func takeBackup(c *cluster, random *rand.Rand) heal {
	if m := c.victim(random); len(c.backups) < backupsMax {
		c.note("backup", m)
		c.spawn(func() { m.backUp() })
	}
	return nil
}

func awaitBackup(c *cluster, random *rand.Rand) {
	m := c.victim(random)
	c.await("a backup at "+m.String(), func() bool { return m.backUp().outcome == ok })
}

// changeReplicas adds or removes a read replica. Faults hit replicas like other members.
func changeReplicas(c *cluster, random *rand.Rand) heal {
	replicas, free := c.where(func(m *member) bool { return m.current && m.isReplica }), c.free()
	switch {
	case !c.bootstrapped:
	case len(replicas) < replicasMax && len(free) > 0 && (len(replicas) == 0 || random.IntN(3) == 0):
		m := pick(random.IntN, free...)
		c.note("add-replica", m)
		m.add()
		m.isReplica = true
	case len(replicas) > 0 && random.IntN(3) == 0:
		if m := pick(random.IntN, replicas...); m.joined && !m.leaving {
			c.note("remove-replica", m)
			m.remove()
		}
	}
	return nil
}

// transferLeadership asks any member for a transfer to any other, even to one that is dead or does not vote.
func transferLeadership(c *cluster, random *rand.Rand) heal {
	asked, target := pick(random.IntN, c.current()...), pick(random.IntN, c.current()...)
	c.note("transfer", target)
	c.spawn(func() { asked.transferTo(target) })
	return nil
}

func awaitTransfer(c *cluster, random *rand.Rand) {
	leader, _ := c.awaitLeader()
	targets := c.where(func(m *member) bool { return m.isVoter() && m != leader })
	if leader == nil || len(targets) == 0 {
		return
	}
	asked, target := pick(random.IntN, c.current()...), pick(random.IntN, targets...)
	c.await("a transfer to "+target.String(), func() bool {
		return asked.transferTo(target) && target.status().leader == target.url()
	})
}

func (m *member) transferTo(target *member) bool {
	r := m.call("transfer "+target.url(), writeLimit)
	m.cluster.logf("transfer to %v at %v: %v", target, m, r)
	return r.outcome == ok
}
