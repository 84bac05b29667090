package main

import "testing"

func TestTheMedianOfAnEvenNumberIsBetweenTheMiddleTwo(t *testing.T) {
	results := []*result{{writes: 4}, {writes: 1}, {writes: 2}, {writes: 9}}
	writes := func(r *result) float64 { return r.writes }
	if got := spread(results, 0, writes); got != "3 [1..9]" {
		t.Error(got)
	}
	if got := spread(results[:3], 0, writes); got != "2 [1..4]" {
		t.Error(got)
	}
}

func TestAServerLeadsIfItWinsEveryOneOfFiveRounds(t *testing.T) {
	fast := []*result{{writes: 2}, {writes: 4}, {writes: 6}, {writes: 8}, {writes: 10}}
	slow := []*result{{writes: 1}, {writes: 2}, {writes: 4}, {writes: 2}, {writes: 8}}
	if got := ratio(fast, slow); got != "2.00 x [1.25..4.00]" {
		t.Error(got)
	}
	if got := ratio(fast[:4], slow[:4]); got != "2.00 x [1.50..4.00] unclear" {
		t.Error(got)
	}
	if got := ratio(fast, fast); got != "1.00 x [1.00..1.00] unclear" {
		t.Error(got)
	}
}
