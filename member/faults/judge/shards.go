// What is different in a cluster with shards.

package main

import (
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"

	"judge/history"
	"judge/rig"
)

var sharded = flag.Bool("shards", false, "run clusters with shards")

var (
	casesWithShards = []string{"no-room", "stale-read"}
	layoutOfCases   = layout{shards: 5, raftThreads: 3}
	// Shards have no read replicas, and no transfer of the leadership on request.
	operationsWithoutShards = []string{"replicas", "transfers"}

	// The beginning of a shard's log lines. The root group's lines have none.
	shardPrefix = regexp.MustCompile(`^shard \d+: `)
	// The state machine of a shard has failed. A member without shards would exit.
	shardFailure = regexp.MustCompile(`shard \d+ has stopped at this member`)
)

// A layout without shards is that of a plain member.
type layout struct {
	shards, raftThreads int
	isSpread            bool
	// The number of zones, or 0 if the members name none.
	zones int
	// No silent member is replaced during the run.
	keepsAbsentMembers bool
}

// withShards draws a layout, and leaves out the operations that shards lack.
func (p plan) withShards(random *rand.Rand) plan {
	p.shards = rig.Pick(random.IntN, 1, 2, 5, 16)
	p.raftThreads = min(rig.Pick(random.IntN, 1, 3), p.shards)
	p.chosen = slices.DeleteFunc(p.chosen, func(n nemesis) bool { return slices.Contains(operationsWithoutShards, n.name) })
	return p
}

// stateCount is the number of state machines of a member.
func (l layout) stateCount() int { return max(l.shards, 1) }

// shardOf is what Shards::of promises. The server passes it the digits of the key.
func (l layout) shardOf(key int) int {
	return int(crc32.ChecksumIEEE([]byte(strconv.Itoa(key))) % uint32(l.stateCount()))
}

// listInEachShard returns the lowest key of each shard, in ascending order.
func (l layout) listInEachShard() (keys []int) {
	for shard := range l.stateCount() {
		keys = append(keys, l.listIn(shard))
	}
	slices.Sort(keys)
	return keys
}

// listIn returns the lowest key of a shard.
func (l layout) listIn(shard int) int {
	key := 1
	for l.shardOf(key) != shard {
		key++
	}
	return key
}

// shardOfGroup takes a match of shardPrefix.
func shardOfGroup(prefix string) (shard int) {
	_, err := fmt.Sscanf(prefix, "shard %d:", &shard)
	rig.Must(err)
	return shard
}

// useLayout comes before the start of the cluster. It adds lists until each shard has one.
func (c *cluster) useLayout(l layout) {
	c.layout = l
	listCount = max(listCount, slices.Max(l.listInEachShard()))
}

func (l layout) environment() []string {
	if l.shards == 0 {
		return nil
	}
	variables := []string{fmt.Sprint("SHARDS=", l.shards), fmt.Sprint("RAFT_THREADS=", l.raftThreads)}
	if l.isSpread {
		variables = append(variables, fmt.Sprint("SHARD_REPLICAS=", replicasPerShard))
	}
	if l.isSpread && !l.keepsAbsentMembers {
		variables = append(variables, fmt.Sprint("REPLACE_AFTER_MS=", replaceAfter.Milliseconds()))
	}
	return variables
}

// probeShards returns why a shard has not served at this member, or "". It leaves out the shards in
// served, and adds those that serve a read and a write now.
func (m *member) probeShards(served map[int]bool) string {
	c := m.cluster
	var waiting []int
	for _, key := range c.listInEachShard() {
		shard := c.shardOf(key)
		served[shard] = served[shard] || m.get(key) && (c.resting || m.append(key))
		if !served[shard] {
			waiting = append(waiting, shard)
		}
	}
	if len(waiting) > 0 {
		return fmt.Sprint("serves no read or no write in the shards ", waiting)
	}
	return ""
}

// probeHealth returns what the member reports to be wrong with the shards, or "".
func (m *member) probeHealth() string {
	if r := m.call("unhealthy", readLimit); r.outcome != history.OK {
		return "reports no health of its shards"
	} else if r.text != "" {
		return "has the shards " + r.text
	}
	return ""
}
