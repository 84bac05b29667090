// What a seed does. It is drawn before the run begins, so a seed has the same faults at the same members on any machine.
//
// Each round has two parts:
//
//  1. A minority is absent: killed, terminated, paused or cut off. Meanwhile the cluster grows, shrinks or replaces
//     members. Then the absent members return, and catch up.
//  2. A partition and a fault of processes strike together. They prefer the members that have just returned, and split
//     old members from new ones, because these disagree most about the membership.

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"judge/rig"
)

const (
	// Five voters, one that joins as a replacement, and two absent members that do not know of their removal.
	hostCount = 8

	// A long strike lets both sides of a partition elect a leader, if they can.
	longStrikeMin = 4500 * time.Millisecond
	longStrikeMax = 6 * time.Second

	// An interrupted join is killed within this time of its start.
	interruptionMax = 400 * time.Millisecond
)

// An id is that of a member in Raft. A later member has a higher one.
type id int

type plan struct {
	// The members that join the first one before any fault.
	joiners []id
	rounds  []round
}

type round struct {
	absence fault
	changes []change
	// No client calls from the return of the absent members until the strike. A later write would hide what they have
	// not persisted.
	isQuiet bool

	partition, strike fault
	duration          time.Duration
}

// A fault without a nemesis is none.
type fault struct {
	nemesis *nemesis
	victims []id
}

// A change is made for all its members at the same time.
type change struct {
	kind    changeKind
	members []id
	// The time after which joining members are killed and started again, or 0.
	interruption time.Duration
}

type changeKind string

const (
	join   changeKind = "join"
	remove changeKind = "remove"
	// The member is removed after the loss of its disk.
	loseDisk changeKind = "lose-disk"
)

// A planner knows the membership that the plan so far leads to.
type planner struct {
	*rand.Rand
	// In ascending order.
	voters []id
	absent []id
	lastID id
}

func drawPlan(random *rand.Rand) (p plan) {
	d := planner{Rand: random, voters: []id{1}, lastID: 1}
	p.joiners = d.addVoters(d.mostly(3, 1, 5) - 1)
	for range rig.Pick(d.IntN, 2, 3, 3) {
		p.rounds = append(p.rounds, d.drawRound())
	}
	return p
}

func (d *planner) drawRound() (r round) {
	d.absent = d.anyOf(d.voters, min(rig.Pick(d.IntN, 1, 2), d.largestMinority()))
	if len(d.absent) > 0 {
		r.absence = fault{rig.Pick(d.IntN, kill, kill, terminate, pause, split), d.absent}
	}
	r.changes = d.drawChanges()
	r.isQuiet = d.IntN(5) > 0

	side := d.drawSmallerSide()
	if len(side) > 0 {
		r.partition = fault{d.mostly(rig.Pick(d.IntN, split, split, reject), deafen, mute, lossy, nil), side}
	}
	some := d.anyOf(d.voters, 1+d.IntN(len(d.voters)))
	victims := rig.Pick(d.IntN, slices.Clone(d.voters), slices.Clone(d.voters), side, side, some)
	if len(victims) == 0 {
		victims = some
	}
	r.strike = fault{d.mostly(crash, restart, kill, pause), victims}
	r.duration = rig.Between(d.Rand, longStrikeMin, longStrikeMax)
	if d.IntN(8) == 0 {
		r.duration = rig.Between(d.Rand, 0, longStrikeMin)
	}
	return r
}

// drawChanges resizes the cluster, replaces a member, or does both.
func (d *planner) drawChanges() (changes []change) {
	size := d.mostly(5, 1, 3, 3, 4)
	if len(d.voters) == 5 {
		size = d.mostly(3, 2, 5)
	}
	if size == len(d.voters) || d.IntN(5) == 0 {
		changes = append(changes, d.drawJoin(1), d.drawDeparture(1))
	}
	for len(d.voters) < size {
		changes = append(changes, d.drawJoin(1+d.IntN(size-len(d.voters))))
	}
	for len(d.voters) > size {
		changes = append(changes, d.drawDeparture(len(d.voters)-size))
	}
	return changes
}

func (d *planner) drawJoin(count int) change {
	c := change{kind: join, members: d.addVoters(count)}
	if d.IntN(4) == 0 {
		c.interruption = rig.Between(d.Rand, time.Millisecond, interruptionMax)
	}
	return c
}

func (d *planner) addVoters(count int) (added []id) {
	for range count {
		d.lastID++
		added = append(added, d.lastID)
	}
	d.voters = append(d.voters, added...)
	return added
}

// drawDeparture draws again until the members that run stay a majority, in whatever order the removals are applied.
// There is such a choice: the removal of an absent member, or of any member if none is absent.
func (d *planner) drawDeparture(countMax int) change {
	for {
		c := change{kind: remove, members: d.anyOf(d.voters, 1+d.IntN(countMax))}
		down := d.absent
		if d.IntN(2) == 0 {
			c.kind, c.members = loseDisk, c.members[:1]
			down = slices.Concat(without(d.absent, c.members), c.members)
		}
		if len(without(d.voters, slices.Concat(down, c.members))) > len(down) {
			d.voters, d.absent = without(d.voters, c.members), without(d.absent, c.members)
			return c
		}
	}
}

// drawSmallerSide returns the largest minority. In most rounds it has the members that were absent, and then the oldest.
func (d *planner) drawSmallerSide() []id {
	if d.IntN(8) == 0 {
		return d.anyOf(d.voters, d.largestMinority())
	}
	side := slices.Concat(d.absent, without(d.voters, d.absent))[:d.largestMinority()]
	slices.Sort(side)
	return side
}

// mostly returns the usual choice in four cases of five.
func (d *planner) mostly[T any](usual T, others ...T) T {
	if d.IntN(5) > 0 {
		return usual
	}
	return rig.Pick(d.IntN, others...)
}

func (d *planner) largestMinority() int { return (len(d.voters) - 1) / 2 }

func (d *planner) anyOf(ids []id, count int) (chosen []id) {
	for _, i := range d.Perm(len(ids))[:count] {
		chosen = append(chosen, ids[i])
	}
	slices.Sort(chosen)
	return chosen
}

func without[T comparable](all, some []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(one T) bool { return slices.Contains(some, one) })
}

func (p plan) String() string {
	parts := []string{fmt.Sprint("size ", 1+len(p.joiners))}
	for _, r := range p.rounds {
		parts = append(parts, r.String())
	}
	return strings.Join(parts, "; ")
}

func (r round) String() string {
	var steps []string
	add := func(f fault) {
		if f.nemesis != nil {
			steps = append(steps, fmt.Sprint(f.nemesis.name, " ", f.victims))
		}
	}
	add(r.absence)
	for _, c := range r.changes {
		steps = append(steps, fmt.Sprint(c.name(), " ", c.members))
	}
	if r.isQuiet {
		steps = append(steps, "quiet return")
	} else {
		steps = append(steps, "busy return")
	}
	add(r.partition)
	add(r.strike)
	return fmt.Sprintf("%s for %.1f s", strings.Join(steps, ", "), r.duration.Seconds())
}

func (c change) name() string {
	if c.interruption > 0 {
		return "interrupted-" + string(c.kind)
	}
	return string(c.kind)
}
