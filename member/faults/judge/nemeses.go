// The faults of random runs.
//
// Faults overlap in rounds of 4 to 14 s, and hit one member, a minority, a majority or all. There are these families:
//
//   - Crashes: kill -9 and Member::stop.
//   - Pauses: SIGSTOP, with reads that wait in the sockets.
//   - Network: partitions in one or both directions, also with a bridge; loss of dials, of large packets or of 30 %; TCP resets.
//   - Disks: fsyncs that take up to 1.5 s, hang or fail; writes that a kill tears.
//   - Space: a full volume, or one with room for the log but not for a snapshot, which must stop no member.
//   - Messages: loss, delay, duplication and reordering by Transport::inject.
//   - Wipes: a member restarts with an empty data directory.
//   - Membership: additions; removals, also of the leader and of a dead member.
//   - Ambushes: a kill or a pause within milliseconds of a vote, an election, a snapshot or a membership change.

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"judge/rig"
)

// Additions of voters make no larger cluster.
const membersMax = 6

// A nemesis injects one family of faults. inject returns nil if there is nothing to heal.
type nemesis struct {
	name   string
	inject func(*cluster, *rand.Rand) rig.Heal
	// Checks that an operation succeeds after the last round, if it is not nil.
	verify func(*cluster, *rand.Rand)
}

var nemeses = []nemesis{
	{"crashes", injectCrash, nil},
	{"pauses", injectPause, nil},
	{"network", injectNetworkFault, nil},
	{"disks", injectDiskFault, nil},
	{"space", takeSpace, nil},
	{"messages", injectMessageFault, nil},
	{"wipes", injectWipe, nil},
	{"membership", changeMembership, nil},
	{"ambushes", ambush, nil},
}

// victims chooses one member, a minority, a majority or all, and in half of the cases makes sure of the leader.
func (c *cluster) victims(random *rand.Rand) (victims, rest []*member) {
	all := c.current()
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if leader := slices.Index(all, c.lastElected); random.IntN(2) == 0 && leader > 0 {
		all[0], all[leader] = all[leader], all[0]
	}
	count := rig.Pick(random.IntN, 1, 1, 1, 1, max((len(all)-1)/2, 1), len(all)/2+1, len(all))
	return all[:count], all[count:]
}

func (c *cluster) victim(random *rand.Rand) *member {
	victims, _ := c.victims(random)
	return victims[0]
}

func injectAt(victims []*member, inject func(*member) rig.Heal) rig.Heal {
	var heals []rig.Heal
	for _, m := range victims {
		heals = append(heals, inject(m))
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

func injectCrash(c *cluster, random *rand.Rand) rig.Heal {
	victims, _ := c.victims(random)
	if random.IntN(4) == 0 {
		c.Note("stop", victims)
		return injectAt(victims, (*member).stop)
	}
	c.Note("kill", victims)
	return injectAt(victims, (*member).kill)
}

func injectPause(c *cluster, random *rand.Rand) rig.Heal {
	victims, _ := c.victims(random)
	c.Note("pause", victims)
	return injectAt(victims, (*member).pause)
}

func injectNetworkFault(c *cluster, random *rand.Rand) rig.Heal {
	from, to := c.victims(random)
	if len(to) == 0 {
		// Between all members.
		to = from
	} else if len(to) > 1 && random.IntN(3) == 0 {
		// One member is a bridge that reaches both sides.
		to = to[1:]
	}
	if random.IntN(2) == 0 {
		from, to = to, from
	}
	if random.IntN(4) == 0 {
		c.Note("partition", from, "and", to)
		return c.FilterBothWays(rig.DropAll, from, to)
	}
	name, rule := "partition", rig.Pick(random.IntN, rig.DropAll, rig.DropDials, rig.DropLarge, rig.DropSome)
	if random.IntN(2) == 0 {
		name, rule = "reset", rig.Pick(random.IntN, rig.Reset, rig.ResetSome, rig.ResetData)
	}
	if c.isSpread && rule == rig.Reset {
		// A member that refuses the dials of all others counts as stopped, so its shards could be recovered.
		rule = rig.ResetOpen
	}
	c.Note(name, from, "to", to, rule)
	return c.Filter(rule, from, to)
}

func injectDiskFault(c *cluster, random *rand.Rand) rig.Heal {
	victims, _ := c.victims(random)
	mode := rig.Pick[byte](random.IntN, 1, 3, 10, 30, 90, 150, diskFails, diskHangs)
	var scope byte = allFiles
	if c.shards > 0 {
		// A fault of all files nearly always hits the journal first, and then hides the others.
		scope = rig.Pick[byte](random.IntN, allFiles, allFiles, journalFiles, shardFiles, shardFiles, rootFiles)
	}
	c.Note("disk", victims, "mode", mode, "scope", scope)
	return injectAt(victims, func(m *member) rig.Heal { return m.setDisk(mode, scope) })
}

func takeSpace(c *cluster, random *rand.Rand) rig.Heal {
	victims, _ := c.victims(random)
	// A bootstrap cannot do without its snapshot.
	if c.bootstrapped && random.IntN(2) == 0 {
		c.Note("no-room", victims)
		return injectAt(victims, (*member).crowd)
	}
	c.Note("disk-full", victims)
	return injectAt(victims, (*member).fill)
}

// injectMessageFault uses Transport::inject, because TCP does not lose, duplicate or reorder single messages.
func injectMessageFault(c *cluster, random *rand.Rand) rig.Heal {
	victims, _ := c.victims(random)
	request := fmt.Sprintf("inject %s %s %d",
		rig.Pick(random.IntN, "cut", "pause", "delay", "drop", "duplicate", "reorder"),
		rig.Pick(random.IntN, "sending", "receiving"),
		1+random.IntN(1500))
	c.Note("message", victims, request)
	return injectAt(victims, func(m *member) rig.Heal {
		m.send(request)
		return func() { m.send("heal") }
	})
}

// canSpareVoter reports whether the voters with intact disks stay a majority if one of them leaves, or loses its disk.
// Until the bootstrap is complete, all initial members are needed. Any two disks may be the majority of a spread shard.
func (c *cluster) canSpareVoter(losesDisk bool) bool {
	if losesDisk && c.awaitsRepair {
		return false
	}
	lost := len(c.where(func(m *member) bool { return m.lostVote }))
	if losesDisk {
		lost++
	}
	return c.bootstrapped && len(c.where((*member).isVoter))-1 > lost
}

func injectWipe(c *cluster, random *rand.Rand) rig.Heal {
	m := c.victim(random)
	if m.leaving || m.isMoving() || !c.canSpareVoter(true) {
		return nil
	}
	c.Note("wipe", m)
	return m.wipe()
}

func changeMembership(c *cluster, random *rand.Rand) rig.Heal {
	m, voters := c.victim(random), len(c.where((*member).isVoter))
	free := c.free()
	// The fewer voters there are, the likelier is an addition.
	adds := len(free) > 0 && len(c.current()) < membersMax && random.IntN(4) >= voters-2
	switch {
	case !c.bootstrapped:
	case adds:
		m = rig.Pick(random.IntN, free...)
		c.Note("add", m)
		m.add()
	case m.isMoving():
	case m.isVoter() && c.canSpareVoter(true) && random.IntN(4) == 0:
		c.Note("remove-dead", m)
		m.current = false
		m.wipe()()
		m.remove()
	case m.isVoter() && c.canSpareVoter(false) && (voters > 2 || len(free) > 0):
		c.Note("remove", m)
		m.remove()
	}
	return nil
}

// ambush kills or pauses a member, or the leader of the same group, within milliseconds of a critical moment.
func ambush(c *cluster, random *rand.Rand) rig.Heal {
	var line logLine
	c.Unlocked(func() {
		select {
		case line = <-c.criticalMoments:
		case <-time.After(time.Second):
		}
	})
	m := line.member
	if m == nil {
		return nil
	}
	c.Sleep(time.Duration(random.IntN(3)*random.IntN(4)) * time.Millisecond)
	if leader := c.lastElectedIn[line.group]; random.IntN(3) == 0 && leader != nil {
		m = leader
	}
	c.Note("ambush", m, "after", line.member, line.text)
	return rig.Pick(random.IntN, m.kill, m.kill, m.pause)()
}
