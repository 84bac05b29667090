package main

import (
	"testing"
	"time"

	"judge/history"
)

func TestOnlyHalfOfTheVotersAreALostMajority(t *testing.T) {
	const now = time.Minute
	for _, test := range []struct {
		homes, wiped []int
		// The seconds for which each member has been down.
		down   map[int]time.Duration
		isLost bool
	}{
		{[]int{0, 1, 2}, nil, nil, false},
		{[]int{0, 1, 2}, nil, map[int]time.Duration{0: 9}, false},
		{[]int{0, 1, 2}, nil, map[int]time.Duration{0: 9, 1: 3}, false},
		{[]int{0, 1, 2}, nil, map[int]time.Duration{0: 9, 3: 9, 4: 9}, false},
		{[]int{0, 1, 2}, nil, map[int]time.Duration{0: 9, 1: 5}, true},
		{[]int{0, 1, 2, 3}, nil, map[int]time.Duration{0: 5, 1: 5}, true},
		{[]int{0, 1}, nil, map[int]time.Duration{0: 5}, true},
		{[]int{0, 1}, []int{2}, nil, false},
		{[]int{0, 1}, []int{2}, map[int]time.Duration{0: 5}, true},
	} {
		c := sixVoters(0)
		for _, m := range c.members {
			seconds, isDown := test.down[m.Number]
			m.ready, m.lastSeenUp = !isDown, now-seconds*time.Second
		}
		for _, home := range test.homes {
			c.placed = append(c.placed, replica{c.members[home], 0, home})
		}
		for _, home := range test.wiped {
			c.lostReplicas = append(c.lostReplicas, replica{c.members[home], 0, home})
		}
		if shards := c.shardsWithoutMajority(c.placed, lossTime, now); (len(shards) > 0) != test.isLost {
			t.Errorf("%+v: got %v", test, shards)
		}
	}
}

func TestAnAcknowledgedAppendIsKeptSalvagedOrLost(t *testing.T) {
	var ops []history.Operation
	for i, outcome := range []history.Outcome{history.OK, history.OK, history.OK, history.AppliedBefore, history.Unknown, history.Refused} {
		ops = append(ops, history.Operation{Kind: history.Append, Key: 1, Value: i + 1, Outcome: outcome})
	}
	salvaged, lost := findAppends(ops, &history.Dump{Lists: map[int][]int{1: {1}}}, map[int]bool{1: true, 2: true})
	if salvaged != 1 || len(lost) != 2 || lost[0].Value != 3 || lost[1].Value != 4 {
		t.Errorf("got %d salvaged, and lost %v", salvaged, lost)
	}
}
