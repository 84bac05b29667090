// An operator who calls Shard::recover at any time, and what must hold if a recovery succeeds.
//
// The operator calls it five times a second, for a random shard at a random member. A recovery that succeeds fails the
// run, unless the judge has recorded the loss of that shard's majority in the same round. A replica counts as lost if
// its disk was wiped, or if its member has died, was declared lost, or has been down for 4 s. A member that is paused
// or cut off does not count.
//
// A recovered shard may lose writes, so its keys are left out of the checks of linearizability and of backups. Instead
// each acknowledged append must be in the shard's final state, or in a replica that was set aside. The line of a run
// counts those in the latter as "appends salvaged". Its counts are lower bounds, and a run without a relayed call or a
// tried recovery fails.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"judge/history"
	"judge/rig"
)

const (
	// With this setting a server calls recover for every shard as soon as Shards::open has returned.
	recoverAtStart = "RECOVER_AT_START=1"
	operatorPace   = 200 * time.Millisecond
	// A call takes up to 7 s longer than a write.
	recoverLimit = writeLimit + 7*time.Second
)

var (
	// The server logs the response to each call: see ../src/recovery.rs.
	recoverResponse = regexp.MustCompile(`^RECOVER (\d+) (.*)`)
	// Only a recovery lets the terms jump this far. That reveals one whose caller was killed or has timed out.
	termAfterRecovery = regexp.MustCompile(`^shard \d+: became leader at term \d{10,}`)
)

type recoveries struct {
	// The shards that were recovered after the loss of their majority. They may have lost writes.
	recovered []int
	// The values in the replicas of these shards that were set aside.
	setAsideValues map[int]bool
	// A case has made sure that a recovery loses acknowledged appends.
	expectsSalvage bool
}

// startOperator asks random members to recover random shards. No call waits for the one before it.
func (c *cluster) startOperator() {
	c.repeat(operatorPace, func() {
		m, shard := c.randomMember(), rand.IntN(c.shards)
		c.Spawn(func() { m.recover(shard) })
	})
}

func (m *member) recover(shard int) response {
	return m.call(fmt.Sprint("recover ", shard), recoverLimit)
}

// noteRecoverResponse takes a line that matches recoverResponse.
func (m *member) noteRecoverResponse(line string) {
	c, fields := m.cluster, recoverResponse.FindStringSubmatch(line)
	shard, err := strconv.Atoi(fields[1])
	rig.Must(err)
	c.Coverage[triedRecoveries]++
	switch parseResponse(fields[2]).outcome {
	case history.Refused:
		c.Coverage[refusedRecoveries]++
	case history.OK:
		m.judgeRecovery(shard, line)
	}
}

// judgeRecovery fails the run unless the shard has really lost its majority.
func (m *member) judgeRecovery(shard int, line string) {
	c := m.cluster
	c.recordOutages()
	if !slices.Contains(c.lostShards, shard) {
		c.Fail("shard %d was recovered, although it has not lost its majority: %v: %s", shard, m, line)
	} else if !slices.Contains(c.recovered, shard) {
		c.recovered = append(c.recovered, shard)
		c.Coverage[recoveredShards]++
	}
}

func (c *cluster) isInRecoveredShard(key int) bool {
	return slices.Contains(c.recovered, c.shardOf(key))
}

// readSetAside collects the values in the replicas of recovered shards that the member has set aside.
func (m *member) readSetAside() {
	c := m.cluster
	for _, r := range m.setAsideOnDisk() {
		if !slices.Contains(c.recovered, r.shard) {
			continue
		}
		limit, cancel := context.WithTimeout(context.Background(), *rig.Patience)
		read := exec.CommandContext(limit, "./server", "read-set-aside", m.dataPath(r.nameSetAside()))
		read.Env, read.Stderr = c.settings, c.Log
		output, err := read.Output()
		cancel()
		if err != nil {
			c.Fail("%v is set aside and cannot be read (%v): %s", r, err, strings.TrimSpace(string(output)))
			continue
		}
		for key, list := range c.parseState(r.shard, string(output)) {
			if isList(key) {
				addAll(c.setAsideValues, list)
			}
		}
	}
}

func addAll(set map[int]bool, values []int) {
	for _, value := range values {
		set[value] = true
	}
}

// checkRecoveredShards checks the appends to the recovered shards, and returns the history of all other shards.
func (c *cluster) checkRecoveredShards(ops []history.Operation, final *history.Dump) (others []history.Operation) {
	var own []history.Operation
	for _, op := range ops {
		if c.isInRecoveredShard(op.Key) {
			own = append(own, op)
		} else {
			others = append(others, op)
		}
	}
	if final == nil || len(own) == 0 {
		return others
	}
	for _, m := range c.members {
		m.readSetAside()
	}
	salvaged, lost := findAppends(own, final, c.setAsideValues)
	c.Coverage[salvagedAppends] += salvaged
	for _, op := range lost {
		c.Fail("an acknowledged append is neither in its shard nor in a replica that was set aside: %v", op)
	}
	if c.expectsSalvage && salvaged == 0 {
		c.Fail("the recovery has lost no acknowledged append, so the case has tested nothing")
	}
	return others
}

// findAppends counts the acknowledged appends that are only in setAside, and returns those that are nowhere.
func findAppends(ops []history.Operation, final *history.Dump, setAside map[int]bool) (salvaged int, lost []history.Operation) {
	for _, op := range ops {
		isAcknowledged := op.Kind == history.Append && (op.Outcome == history.OK || op.Outcome == history.AppliedBefore)
		switch {
		case !isAcknowledged || slices.Contains(final.Lists[op.Key], op.Value):
		case setAside[op.Value]:
			salvaged++
		default:
			lost = append(lost, op)
		}
	}
	return salvaged, lost
}
