// One run: a seed or a case, and then the check of its history.

package main

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"time"
)

func run(name string) result {
	// A run mounts over /run and changes the firewall, so it must never share them with the machine.
	if os.Getpid() != 1 {
		panic("-isolated needs its own namespaces")
	}
	limit := 5*time.Minute + 10**patience
	if name == "failover" {
		limit += time.Duration(*kills) * 5 * time.Second
	}
	time.AfterFunc(limit, func() { panic("the run hangs") })
	path := "logs/" + name + ".log"
	if *sharded {
		path = "logs/shards-" + name + ".log"
	} else if *spread {
		path = "logs/spread-" + name + ".log"
	}
	log, err := os.Create(path)
	must(err)
	c := newCluster(log)
	c.mutex.Lock()

	r := result{Name: name, Calls: counts{}, Faults: c.faults, Coverage: c.coverage}
	if seed, err := strconv.ParseUint(name, 10, 64); err == nil {
		r.Summary = runSeed(c, seed)
	} else {
		if *sharded {
			c.useLayout(layoutOfCases)
		}
		r.Summary = cases[name](c)
	}
	history := c.closeHistory()
	final := c.finalState()
	if c.isSpread && !c.failed() && c.coverage[relayedCalls] == 0 {
		c.fail("no call was relayed")
	}
	if c.isSpread && !c.failed() && c.coverage[triedRecoveries] == 0 {
		c.fail("no recovery was tried")
	}
	c.shutDown()
	for _, b := range c.restoreBackups() {
		c.faults["restore"]++
		history = append(history, b.reads(c.layout)...)
		// A backup may have writes that a later recovery has lost.
		maps.DeleteFunc(b.lists, func(key int, _ []int) bool { return c.isInRecoveredShard(key) })
		if final != nil && !b.precedes(final) {
			c.fail("%s of m%d has a list that is not the beginning of the final one", b.path, b.member)
		}
	}

	v := check(c.checkRecoveredShards(history, final), final, *patience)
	for _, problem := range v.problems {
		c.fail("%s", problem)
	}
	if len(c.staleKeys) > 0 {
		r.Summary += fmt.Sprint("; not linearizable: keys ", v.illegalKeys)
	} else if len(v.illegalKeys) > 0 {
		c.fail("not linearizable: keys %v", v.illegalKeys)
	}
	for _, key := range c.staleKeys {
		if !slices.Contains(v.illegalKeys, key) {
			c.fail("the stale read of key %d was not caught", key)
		}
	}
	for _, op := range history {
		r.Calls[string(op.outcome)]++
		if len(v.problems) > 0 || slices.Contains(v.illegalKeys, op.key) {
			c.logf("HISTORY %v", op)
		}
	}
	r.Problems = c.problems
	return r
}
