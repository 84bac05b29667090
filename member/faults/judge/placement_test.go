package main

import (
	"strings"
	"testing"

	"judge/rig"
)

func sixVoters(zones int) *cluster {
	c := &cluster{layout: layout{shards: 2, isSpread: true, zones: zones}, bootstrapped: true}
	for number := range 6 {
		c.members = append(c.members, &member{cluster: c, Host: &rig.Host{Number: number}, current: true, joined: true})
	}
	return c
}

func TestEachRuleOfAPlacement(t *testing.T) {
	for _, test := range []struct {
		zones int
		// By shard.
		homes [][]int
		flaw  string
	}{
		{3, [][]int{{0, 1, 2}, {3, 4, 5}}, ""},
		{0, [][]int{{0, 1, 2}, {3, 4}}, "shard 1 has 2 directories"},
		{0, [][]int{{0, 1, 2, 3}, {3, 4, 5}}, "shard 0 has 4 directories"},
		{3, [][]int{{0, 1, 3}, {2, 4, 5}}, "a majority of shard 0"},
		{2, [][]int{{0, 1, 3}, {2, 4, 5}}, ""},
		{0, [][]int{{0, 1, 2}, {2, 3, 4}}, "m2 and m5 have uneven shares"},
	} {
		c := sixVoters(test.zones)
		var p placement
		for shard, homes := range test.homes {
			for id, home := range homes {
				p = append(p, replica{c.members[home], shard, id})
			}
		}
		if flaw := c.flawOf(p); !strings.Contains(flaw, test.flaw) || test.flaw == "" && flaw != "" {
			t.Errorf("%+v: got %q", test, flaw)
		}
	}
}
