// Follows a plan. Each step waits for the outcome of the one before, so a slow machine takes the same steps.

package main

import "slices"

func (c *cluster) follow(p plan) {
	c.create()
	c.change(change{kind: join, members: p.joiners})
	c.awaitRecovery()
	for _, r := range p.rounds {
		if c.Failed() {
			return
		}
		c.changeDuringAbsence(r)
		c.strike(r)
		c.awaitRecovery()
	}
}

// changeDuringAbsence returns as soon as the absent members have caught up.
func (c *cluster) changeDuringAbsence(r round) {
	known := slices.Clone(c.voters)
	c.absent = c.withIDs(r.absence.victims)
	heal := c.inject(r.absence)
	for _, change := range r.changes {
		c.change(change)
	}
	// Until a later write, a crash may make all members forget that the last change is committed. The larger side of
	// the next partition would then need a majority of the former voters.
	c.awaitService(c.present())
	c.resting = r.isQuiet
	heal()
	for _, m := range without(c.absent, c.voters) {
		m.awaitLateExit(known)
	}
	c.absent = nil
	c.awaitCatchUp()
}

func (c *cluster) strike(r round) {
	defer c.inject(r.partition)()
	defer c.inject(r.strike)()
	c.resting = false
	if c.Failed() {
		return
	}
	end := c.Now() + r.duration
	if r.duration >= longStrikeMin {
		c.awaitService(c.withIDs(r.healthyMajority(idsOf(c.voters))))
	}
	c.Sleep(end - c.Now())
}

// healthyMajority returns the voters that must serve during the strike, or none if they are no majority.
func (r round) healthyMajority(voters []id) []id {
	// The others may follow a leader that still reaches them now and then.
	if r.partition.nemesis == lossy {
		return nil
	}
	healthy := without(voters, r.partition.victims)
	if r.strike.nemesis == kill || r.strike.nemesis == pause {
		healthy = without(healthy, r.strike.victims)
	}
	if 2*len(healthy) <= len(voters) {
		return nil
	}
	return healthy
}
