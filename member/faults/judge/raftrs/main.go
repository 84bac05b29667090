// This judge runs clusters of examples/raft_rs_on_tokio under faults, and checks that they are linearizable and available.
// It uses only what that server's README documents. ../../raft_rs.sh builds and starts it.
//
// plan.go draws what a seed does, and rounds.go does it.
package main

import (
	"flag"
	"strconv"

	"judge/history"
	"judge/rig"
)

var server = flag.String("server", "", "the absolute path of the server's program")

func main() {
	rig.Main("usage: raft_rs.sh ci\n       raft_rs.sh [-optimized | -server PROGRAM] [OPTION]... (SEED | FIRST..END)...", rig.Seeds, run)
}

func run(name string) rig.Result {
	seed, err := strconv.ParseUint(name, 10, 64)
	rig.Must(err)
	p := drawPlan(rig.NewRandom(seed))
	c := newCluster(rig.Begin("raft-rs-"+name, 0))
	c.Logf("PLAN %v", p)
	c.follow(p)
	c.readAllKeys()
	ops := c.closeHistory()
	for _, m := range c.members {
		m.kill()
	}

	noLists := func(int) bool { return false }
	v := history.Check(ops, noLists, nil, *rig.Patience)
	if len(v.IllegalKeys) > 0 {
		c.Fail("not linearizable: keys %v", v.IllegalKeys)
	}
	calls := c.Record(ops, v)
	return rig.Result{Name: name, Summary: p.String(), Problems: c.Problems, Calls: calls, Faults: c.Faults, Coverage: c.Coverage}
}
