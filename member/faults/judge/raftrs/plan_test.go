package main

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"judge/rig"
)

const seedsTested = 1000

func planOf(seed uint64) plan { return drawPlan(rig.NewRandom(seed)) }

func TestEachChangeHasAMajorityAndAHost(t *testing.T) {
	for seed := range uint64(seedsTested) {
		p := planOf(seed)
		voters := append([]id{1}, p.joiners...)
		for _, r := range p.rounds {
			for _, c := range r.changes {
				running := without(voters, slices.Concat(r.absence.victims, c.members))
				switch c.kind {
				case join:
					voters = append(voters, c.members...)
					running = append(running, c.members...)
				case remove:
					// In the worst order, the removals of absent members come last.
					voters = without(voters, without(c.members, r.absence.victims))
				}
				if 2*len(running) <= len(voters) || len(running)+len(r.absence.victims) > hostCount {
					t.Fatalf("seed %d: %v of %v run during %v: %v", seed, running, voters, c, p)
				}
				if c.kind != join {
					voters = without(voters, c.members)
				}
			}
		}
	}
}

// hasStaleMajority reports whether a member misses two joins and crashes once it has caught up, on a side of a partition
// that was a majority before these joins. A server that forgets its commit index then gets two leaders.
func (p plan) hasStaleMajority() bool {
	voters := append([]id{1}, p.joiners...)
	for _, r := range p.rounds {
		before := slices.Clone(voters)
		for _, c := range r.changes {
			if c.kind == join {
				voters = append(voters, c.members...)
			} else {
				voters = without(voters, c.members)
			}
		}
		side := r.partition.victims
		isStruck := func(member id) bool {
			return slices.Contains(side, member) && slices.Contains(r.strike.victims, member)
		}
		isCut := r.partition.nemesis == split || r.partition.nemesis == reject
		wasMajority := 2*len(without(before, side)) < len(before)
		if r.isQuiet && isCut && wasMajority && r.strike.nemesis == crash && r.duration >= longStrikeMin &&
			slices.ContainsFunc(r.absence.victims, isStruck) {
			return true
		}
	}
	return false
}

func TestManySeedsHaveAStaleMajority(t *testing.T) {
	var count int
	for seed := range uint64(seedsTested) {
		if planOf(seed).hasStaleMajority() {
			count++
		}
	}
	if count < seedsTested/5 {
		t.Errorf("only %d of %d seeds have one", count, seedsTested)
	}
}

func TestTheSeedsOfTheScriptHaveEveryFamily(t *testing.T) {
	script, err := os.ReadFile("../../raft_rs.sh")
	rig.Must(err)
	var plans string
	var hasStaleMajority, crashesAll bool
	for _, seed := range strings.Fields(string(regexp.MustCompile(`set -- ([\d ]+)`).FindSubmatch(script)[1])) {
		number, err := strconv.ParseUint(seed, 10, 64)
		rig.Must(err)
		p := planOf(number)
		plans += p.String() + "\n"
		hasStaleMajority = hasStaleMajority || p.hasStaleMajority()
		crashesAll = crashesAll || slices.ContainsFunc(p.rounds, func(r round) bool {
			return r.strike.nemesis == crash && len(r.strike.victims) == 5
		})
	}
	if !hasStaleMajority || !crashesAll {
		t.Errorf("a stale majority or a crash of all members is missing in:\n%s", plans)
	}
	for _, step := range []string{"kill", "terminate", "pause", "split", "interrupted-join", "remove", "lose-disk", "busy"} {
		if !strings.Contains(plans, " "+step+" ") {
			t.Errorf("%q is missing in:\n%s", step, plans)
		}
	}
}
