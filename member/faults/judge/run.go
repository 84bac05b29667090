// One run: a seed or a case, and then the check of its history.

package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"judge/history"
	"judge/rig"
)

func run(name string) rig.Result {
	var extraTime time.Duration
	if name == "failover" {
		extraTime = time.Duration(*kills) * 5 * time.Second
	}
	logName := name
	if *sharded {
		logName = "shards-" + name
	} else if *spread {
		logName = "spread-" + name
	}
	c := newCluster(rig.Begin(logName, extraTime))

	r := rig.Result{Name: name, Faults: c.Faults, Coverage: c.Coverage}
	if seed, err := strconv.ParseUint(name, 10, 64); err == nil {
		r.Summary = runSeed(c, seed)
	} else {
		if *sharded {
			c.useLayout(layoutOfCases)
		}
		r.Summary = cases[name](c)
	}
	ops := c.closeHistory()
	final := c.finalState()
	if c.isSpread && !c.Failed() && c.Coverage[relayedCalls] == 0 {
		c.Fail("no call was relayed")
	}
	if c.isSpread && !c.Failed() && c.Coverage[triedRecoveries] == 0 {
		c.Fail("no recovery was tried")
	}
	c.shutDown()
	for _, b := range c.restoreBackups() {
		c.Faults["restore"]++
		ops = append(ops, b.reads(c.layout)...)
		// A backup may have writes that a later recovery has lost.
		maps.DeleteFunc(b.lists, func(key int, _ []int) bool { return c.isInRecoveredShard(key) })
		if final != nil && !b.precedes(final) {
			c.Fail("%s of m%d has a list that is not the beginning of the final one", b.path, b.member)
		}
	}

	v := history.Check(c.checkRecoveredShards(ops, final), isList, final, *rig.Patience)
	r.Calls = c.Record(ops, v)
	if len(c.staleKeys) > 0 {
		r.Summary += fmt.Sprint("; not linearizable: keys ", v.IllegalKeys)
	} else if len(v.IllegalKeys) > 0 {
		c.Fail("not linearizable: keys %v", v.IllegalKeys)
	}
	for _, key := range c.staleKeys {
		if !slices.Contains(v.IllegalKeys, key) {
			c.Fail("the stale read of key %d was not caught", key)
		}
	}
	r.Problems = c.Problems
	return r
}
