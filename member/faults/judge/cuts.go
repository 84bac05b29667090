// Partitions after which the members disagree about which of them run.

package main

import (
	"math/rand/v2"
	"time"

	"judge/rig"
)

// A long cut outlasts the 7 s after which the members count a peer as silent.
const (
	longCutMin = 8500 * time.Millisecond
	longCutMax = 11 * time.Second
)

// injectCut separates a pair, one member from two others, or two sides. It has its own chain, so it overlaps with other network faults.
func injectCut(c *cluster, random *rand.Rand) rig.Heal {
	members := c.shuffledWithShardFirst(random)
	name, rule, these, those := "cut-from-two", rig.DropAll, members[:1], members[1:3]
	switch random.IntN(6) {
	case 0:
		name, those = "cut-pair", members[1:2]
	case 1:
		// Only a pair is rejected, because a member that refuses all others counts as stopped.
		name, rule, those = "reject-pair", rig.Reset, members[1:2]
	case 2, 3:
		// Two replicas of the shard are on the smaller side, where they go on serving.
		name, these, those = "split", members[:2], members[2:]
	}
	isLong := random.IntN(3) == 0
	if isLong {
		name = "long-" + name
	}
	c.Note(name, these, "and", those)
	c.FilterIn(rig.CutsChain, rule, these, those)
	heal := c.FilterIn(rig.CutsChain, rule, those, these)
	if !isLong {
		return heal
	}
	// The round waits for the end of a long cut.
	c.Sleep(rig.Between(random, longCutMin, longCutMax))
	c.Logf("HEAL cuts")
	heal()
	return nil
}

// shuffledWithShardFirst returns all members. Those with a replica of one random shard come first.
func (c *cluster) shuffledWithShardFirst(random *rand.Rand) []*member {
	replicas := c.placementOnDisk().of(random.IntN(c.shards))
	members := c.current()
	random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	var homes, others []*member
	for _, m := range members {
		if len(replicas.at(m)) > 0 {
			homes = append(homes, m)
		} else {
			others = append(others, m)
		}
	}
	return append(homes, others...)
}
