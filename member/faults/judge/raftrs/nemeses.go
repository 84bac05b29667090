// The faults of processes and of the network.

package main

import (
	"syscall"

	"judge/rig"
)

// A nemesis injects one kind of fault.
type nemesis struct {
	name   string
	inject func(c *cluster, victims []*member) rig.Heal
}

var (
	// After these the victims stay down until the heal.
	kill      = &nemesis{"kill", killAll}
	terminate = &nemesis{"terminate", terminateAll}
	pause     = &nemesis{"pause", pauseAll}

	// After these they start again at once.
	crash   = &nemesis{"crash", healedAtOnce(killAll)}
	restart = &nemesis{"restart", healedAtOnce(terminateAll)}

	// These have a rule for the packets that leave the victims, and one for those that reach them.
	split  = &nemesis{"split", filter(rig.DropAll, rig.DropAll)}
	reject = &nemesis{"reject", filter(rig.Reset, rig.Reset)}
	mute   = &nemesis{"mute", filter(rig.DropAll, noRule)}
	deafen = &nemesis{"deafen", filter(noRule, rig.DropAll)}
	lossy  = &nemesis{"lossy", filter(rig.DropSome, rig.DropSome)}
)

const noRule = ""

func (c *cluster) inject(f fault) rig.Heal {
	if f.nemesis == nil || c.Failed() {
		return func() {}
	}
	c.callBeforeFault()
	victims := c.withIDs(f.victims)
	c.Note(f.nemesis.name, victims)
	heal := f.nemesis.inject(c, victims)
	return func() {
		c.Logf("HEAL %s", f.nemesis.name)
		heal()
	}
}

func killAll(c *cluster, victims []*member) rig.Heal { return c.stopAll(victims, syscall.SIGKILL) }

func terminateAll(c *cluster, victims []*member) rig.Heal { return c.stopAll(victims, syscall.SIGTERM) }

// stopAll signals all victims before it waits for any.
func (c *cluster) stopAll(victims []*member, signal syscall.Signal) rig.Heal {
	for _, m := range victims {
		m.stop(signal)
	}
	for _, m := range victims {
		m.awaitExit(signal.String())
	}
	return func() {
		for _, m := range victims {
			if !m.isGone && !c.Failed() {
				m.start()
			}
		}
	}
}

func pauseAll(_ *cluster, victims []*member) rig.Heal {
	for _, m := range victims {
		m.signal(syscall.SIGSTOP)
	}
	return func() {
		for _, m := range victims {
			m.signal(syscall.SIGCONT)
		}
	}
}

func healedAtOnce(inject func(*cluster, []*member) rig.Heal) func(*cluster, []*member) rig.Heal {
	return func(c *cluster, victims []*member) rig.Heal {
		inject(c, victims)()
		return func() {}
	}
}

// filter separates the hosts of the victims from all others, also from those at which members join later.
func filter(outgoing, incoming string) func(*cluster, []*member) rig.Heal {
	return func(c *cluster, victims []*member) (heal rig.Heal) {
		inside := hostsOf(victims)
		outside := without(c.hosts, inside)
		if outgoing != noRule {
			heal = c.Filter(outgoing, inside, outside)
		}
		if incoming != noRule {
			heal = c.Filter(incoming, outside, inside)
		}
		return heal
	}
}
