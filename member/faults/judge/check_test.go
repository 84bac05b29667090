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
)

var list, register = 1, listCount + 1

func appended(value, length int) operation {
	return operation{kind: appendOp, key: list, value: value, length: length, outcome: ok}
}

func readList(last, length int) operation {
	return operation{kind: getOp, key: list, found: last, length: length, outcome: ok}
}

func put(value, found int) operation {
	return operation{kind: putOp, key: register, value: value, found: found, outcome: ok}
}

func cas(value, expected, found int) operation {
	return operation{kind: casOp, key: register, value: value, expected: expected, found: found, outcome: ok}
}

func read(found int) operation {
	return operation{kind: getOp, key: register, found: found, outcome: ok}
}

func (op operation) with(outcome outcome) operation {
	op.outcome, op.found, op.length = outcome, 0, 0
	return op
}

func (op operation) inBurst() operation {
	op.burst = 1
	return op
}

// slow makes an operation overlap all later ones.
func (op operation) slow() operation {
	op.returned = time.Minute
	return op
}

// inSequence lets each operation return before the next is called.
func inSequence(ops ...operation) []operation {
	for i := range ops {
		ops[i].called = time.Duration(2 * i)
		ops[i].returned = max(ops[i].returned, ops[i].called+1)
	}
	return ops
}

func finally(key int, values ...int) *dump {
	return &dump{lists: map[int][]int{key: values}, called: time.Hour, returned: time.Hour + 1}
}

func TestVerdicts(t *testing.T) {
	const legal, illegal = "", "not linearizable"
	for _, test := range []struct {
		name    string
		history []operation
		final   *dump
		want    string
	}{
		{"register", inSequence(put(1, 0), cas(2, 1, 1), cas(3, 1, 2), read(2)), finally(register, 2), legal},
		{"stale read", inSequence(put(1, 0), put(2, 1), read(1)), nil, illegal},
		{"old value during a write", inSequence(put(1, 0).slow(), read(0), read(1)), nil, legal},
		{"old value after the new one", inSequence(put(1, 0).slow(), read(1), read(0)), nil, illegal},
		{"lost put", inSequence(put(1, 0), put(2, 1)), finally(register, 1), illegal},
		{"refused put is read", inSequence(put(1, 0).with(refused), read(1)), nil, illegal},
		{"unknown put is applied late", inSequence(put(1, 0).with(unknown), read(0), read(1)), nil, legal},
		{"unknown put is read early", inSequence(read(1), put(1, 0).with(unknown)), nil, illegal},
		{"unknown put is seen only by an unknown cas",
			inSequence(put(1, 0).with(unknown), cas(2, 1, 0).with(unknown), read(2)), nil, legal},
		{"unknown cas ignores its condition", inSequence(put(1, 0), cas(2, 9, 0).with(unknown), read(2)), nil, illegal},

		{"list", inSequence(readList(0, 0), appended(1, 1), appended(2, 0).with(appliedBefore), readList(2, 2)),
			finally(list, 1, 2), legal},
		{"stale read of a list", inSequence(appended(1, 1), appended(2, 2), readList(1, 1)), finally(list, 1, 2), illegal},
		{"appends against real time", inSequence(appended(1, 2), appended(2, 1)), finally(list, 2, 1), illegal},
		{"lost last append", inSequence(appended(1, 1), appended(2, 2)), finally(list, 1), "has lost"},
		{"overwritten append", inSequence(appended(1, 1), appended(2, 1)), nil, "one was lost"},
		{"lost repeated append", inSequence(appended(1, 0).with(appliedBefore)), finally(list), "is lost"},
		{"doubled append", inSequence(appended(1, 2)), finally(list, 1, 1), "doubled"},
		{"refused append is applied", inSequence(appended(1, 0).with(refused)), finally(list, 1), "refused"},
		{"invented append", inSequence(appended(1, 1)), finally(list, 1, 7), "no client"},
		{"reordered burst",
			inSequence(appended(1, 2).inBurst().slow(), appended(2, 0).with(unknown).inBurst(), appended(3, 1).inBurst()),
			finally(list, 3, 1), "overtaken"},
		{"gap without a final state", inSequence(appended(1, 0).with(unknown), appended(2, 2), readList(2, 2)), nil, legal},
		{"stale read without a final state",
			inSequence(appended(1, 0).with(unknown), appended(2, 2), readList(1, 1)), nil, illegal},
	} {
		v := check(test.history, test.final, time.Minute)
		got := strings.Join(v.problems, "; ")
		if got == "" && len(v.illegalKeys) > 0 {
			got = illegal
		}
		if !strings.Contains(got, test.want) || test.want == legal && got != legal {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestABackupHasEveryAcknowledgedWrite(t *testing.T) {
	history := inSequence(appended(1, 1), appended(2, 2), put(3, 0))
	final := finally(list, 1, 2)
	final.lists[register] = []int{3}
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
		v := check(slices.Concat(history, b.reads(layout{})), final, time.Minute)
		if passes := len(v.problems)+len(v.illegalKeys) == 0 && b.precedes(final); passes != test.isWhole {
			t.Errorf("%v: got %+v", test.lists, v)
		}
	}
}

func TestABackupIsOneReadOfEachShard(t *testing.T) {
	two := layout{shards: 2}
	keys := two.listInEachShard()
	early, late := keys[0], keys[1]
	// Both writes are between the backups of the two shards.
	history := []operation{
		{kind: appendOp, key: early, value: 1, length: 1, outcome: ok, called: 3, returned: 4},
		{kind: appendOp, key: late, value: 2, length: 1, outcome: ok, called: 5, returned: 6},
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
		v := check(slices.Concat(history, b.reads(two)), nil, time.Minute)
		if len(v.problems) > 0 || !slices.Equal(v.illegalKeys, test.illegal) {
			t.Errorf("%v: got %+v", test.lists, v)
		}
	}
}

func TestADumpHasEachKeyInItsShard(t *testing.T) {
	// Key 1 belongs to shard 1.
	for text, problems := range map[string]int{"0 3 7 0 0\t0 3 9 0 0 1 1 5": 0, "0 3 7 0 0 1 1 5\t0 3 9 0 0": 1} {
		c := cluster{layout: layout{shards: 2}, log: io.Discard}
		d := dump{lists: c.parseLists(text)}
		if len(c.problems) != problems || !slices.Equal(d.indexes(), []int{7, 9}) || !slices.Equal(d.lists[1], []int{5}) {
			t.Errorf("%q: got %v, %v", text, d.lists, c.problems)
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
	must(err)
	var plans string
	for _, seed := range strings.Fields(string(regexp.MustCompile(pattern).FindSubmatch(script)[1])) {
		number, err := strconv.ParseUint(seed, 10, 64)
		must(err)
		plans += draw(newRandom(number)).String() + ",\n"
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

func TestManyUnknownWritesDoNotHideAStaleRead(t *testing.T) {
	history := []operation{put(1, 0)}
	for value := 2; value < 200; value++ {
		history = append(history, put(value, 0).with(unknown))
	}
	v := check(inSequence(append(history, read(0))...), nil, time.Minute)
	if !slices.Equal(v.illegalKeys, []int{register}) {
		t.Errorf("got %+v", v)
	}
}

func TestATimeoutIsNoPass(t *testing.T) {
	// Porcupine tries every subset of the overlapping reads before it can reject the last one.
	history := slices.Repeat([]operation{read(0).slow()}, 64)
	for _, limit := range []time.Duration{0, 20 * time.Millisecond} {
		v := check(inSequence(append(history, read(1).slow())...), nil, limit)
		if len(v.problems) != 1 || !strings.Contains(v.problems[0], "timed out") {
			t.Errorf("limit %v: got %+v", limit, v)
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
