package main

import (
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"judge/history"
	"judge/rig"
)

func TestABackupHasEveryAcknowledgedWrite(t *testing.T) {
	list, register := 1, listCount+1
	ops := []history.Operation{
		{Kind: history.Append, Key: list, Value: 1, Length: 1, Outcome: history.OK, Called: 1, Returned: 2},
		{Kind: history.Append, Key: list, Value: 2, Length: 2, Outcome: history.OK, Called: 3, Returned: 4},
		{Kind: history.Put, Key: register, Value: 3, Outcome: history.OK, Called: 5, Returned: 6},
	}
	final := &history.Dump{Lists: map[int][]int{list: {1, 2}, register: {3}}, Called: time.Hour, Returned: time.Hour + 1}
	for _, test := range []struct {
		lists   map[int][]int
		isWhole bool
	}{
		{map[int][]int{list: {1, 2}, register: {3}}, true},
		{map[int][]int{list: {1}, register: {3}}, false},
		{map[int][]int{list: {7, 2}, register: {3}}, false},
		{map[int][]int{list: {1, 2}}, false},
	} {
		b := backup{lists: test.lists, calls: []span{{time.Second, 2 * time.Second}}, lastKey: register}
		v := history.Check(slices.Concat(ops, b.reads(layout{})), isList, final, time.Minute)
		if passes := len(v.Problems)+len(v.IllegalKeys) == 0 && b.precedes(final); passes != test.isWhole {
			t.Errorf("%v: got %+v", test.lists, v)
		}
	}
}

func TestABackupIsOneReadOfEachShard(t *testing.T) {
	two := layout{shards: 2}
	keys := two.listInEachShard()
	early, late := keys[0], keys[1]
	// Both writes are between the backups of the two shards.
	ops := []history.Operation{
		{Kind: history.Append, Key: early, Value: 1, Length: 1, Outcome: history.OK, Called: 3, Returned: 4},
		{Kind: history.Append, Key: late, Value: 2, Length: 1, Outcome: history.OK, Called: 5, Returned: 6},
	}
	calls := make([]span, 2)
	calls[two.shardOf(early)], calls[two.shardOf(late)] = span{1, 2}, span{7, 8}
	for _, test := range []struct {
		lists   map[int][]int
		illegal []int
	}{
		{map[int][]int{late: {2}}, nil},
		{map[int][]int{}, []int{late}},
		{map[int][]int{early: {1}, late: {2}}, []int{early}},
	} {
		b := backup{lists: test.lists, calls: calls, lastKey: late}
		v := history.Check(slices.Concat(ops, b.reads(two)), isList, nil, time.Minute)
		if len(v.Problems) > 0 || !slices.Equal(v.IllegalKeys, test.illegal) {
			t.Errorf("%v: got %+v", test.lists, v)
		}
	}
}

func TestADumpHasEachKeyInItsShard(t *testing.T) {
	// Key 1 belongs to shard 1.
	for text, problems := range map[string]int{"0 3 7 0 0\t0 3 9 0 0 1 1 5": 0, "0 3 7 0 0 1 1 5\t0 3 9 0 0": 1} {
		c := cluster{layout: layout{shards: 2}, Run: &rig.Run{Log: io.Discard}}
		d := history.Dump{Lists: c.parseLists(text)}
		if len(c.Problems) != problems || !slices.Equal(indexesOf(&d), []int{7, 9}) || !slices.Equal(d.Lists[1], []int{5}) {
			t.Errorf("%q: got %v, %v", text, d.Lists, c.Problems)
		}
	}
}

func TestTheSeedsOfTheScriptHaveEveryFamily(t *testing.T) {
	checkSeedsOfTheScript(t, `set -- ([\d ]+)`, drawPlan, nil, "3 members", "5 members")
}

func TestTheShardedSeedsOfTheScriptHaveEveryFamily(t *testing.T) {
	draw := func(random *rand.Rand) plan { return drawPlan(random).withShards(random) }
	checkSeedsOfTheScript(t, `shards=\(([\d ]+)\)`, draw, operationsWithoutShards,
		"3 members", "5 members", "shards: 16", "raft threads: 1", "raft threads: 3")
}

func TestTheSpreadSeedsOfTheScriptHaveEveryFamily(t *testing.T) {
	draw := func(random *rand.Rand) plan { return drawPlan(random).withSpreadShards(random) }
	checkSeedsOfTheScript(t, `spread=\(([\d ]+)\)`, draw, operationsWithoutShards, "6 members", "zones: 3")
}

func checkSeedsOfTheScript(t *testing.T, pattern string, draw func(*rand.Rand) plan, absent []string, wanted ...string) {
	script, err := os.ReadFile("../run.sh")
	rig.Must(err)
	var plans string
	for _, seed := range strings.Fields(string(regexp.MustCompile(pattern).FindSubmatch(script)[1])) {
		number, err := strconv.ParseUint(seed, 10, 64)
		rig.Must(err)
		plans += draw(rig.NewRandom(number)).String() + ",\n"
	}
	wanted = append(wanted, "in memory", "in a database")
	for _, n := range slices.Concat(nemeses, operations) {
		if !slices.Contains(absent, n.name) {
			wanted = append(wanted, n.name+",")
		}
	}
	for _, part := range wanted {
		if !strings.Contains(plans, part) {
			t.Errorf("%q is missing in:\n%s", part, plans)
		}
	}
}

func TestArguments(t *testing.T) {
	names, err := expand([]string{"7", "1..4", "hello"})
	if err != nil || !slices.Equal(names, []string{"7", "1", "2", "3", "hello"}) {
		t.Errorf("got %v, %v", names, err)
	}
	for _, argument := range []string{"4..4", "1..", "..3", "-1", "helo"} {
		if _, err := expand([]string{argument}); err == nil {
			t.Errorf("%q is accepted", argument)
		}
	}
}
