// Where the replicas of spread shards must be once all faults have healed.
//
// Each shard has exactly three directories, at the members that are named as its voters. With three or more zones, no
// zone has a majority of a shard. The members' numbers of replicas differ by at most one within each zone.

package main

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"judge/history"
	"judge/rig"
)

// The directory of a replica gets this prefix when it is set aside.
const setAsidePrefix = "set-aside-"

// A replica is a directory on a member's volume.
type replica struct {
	home      *member
	shard, id int
}

func (r replica) String() string { return fmt.Sprintf("%v/shard-%d-%d", r.home, r.shard, r.id) }

func (r replica) nameSetAside() string {
	return fmt.Sprintf("%sshard-%d-%d", setAsidePrefix, r.shard, r.id)
}

// A placement is in the order of the members.
type placement []replica

// placementOnDisk does not rely on what the members report.
func (c *cluster) placementOnDisk() (p placement) {
	for _, m := range c.current() {
		p = append(p, m.replicasOnDisk()...)
	}
	return p
}

func (m *member) replicasOnDisk() placement { return m.listReplicas("") }
func (m *member) setAsideOnDisk() placement { return m.listReplicas(setAsidePrefix) }

func (m *member) listReplicas(prefix string) (p placement) {
	paths, err := filepath.Glob(m.dataPath(prefix + "shard-*"))
	rig.Must(err)
	for _, path := range paths {
		r := replica{home: m}
		_, err := fmt.Sscanf(filepath.Base(path), prefix+"shard-%d-%d", &r.shard, &r.id)
		rig.Must(err)
		p = append(p, r)
	}
	return p
}

func (p placement) where(matches func(replica) bool) placement {
	return slices.DeleteFunc(slices.Clone(p), func(r replica) bool { return !matches(r) })
}

func (p placement) of(shard int) placement {
	return p.where(func(r replica) bool { return r.shard == shard })
}

func (p placement) at(m *member) placement {
	return p.where(func(r replica) bool { return r.home == m })
}

func (p placement) without(other placement) placement {
	return p.where(func(r replica) bool { return !slices.Contains(other, r) })
}

func (p placement) homes() (homes []*member) {
	for _, r := range p {
		homes = append(homes, r.home)
	}
	return homes
}

func countByZone(members []*member) rig.Counts {
	zones := rig.Counts{}
	for _, m := range members {
		zones[m.zone()]++
	}
	return zones
}

func urlsOf(members []*member) (urls []string) {
	for _, m := range members {
		urls = append(urls, m.url())
	}
	return urls
}

// flawOf returns the rule that a placement breaks, or "".
func (c *cluster) flawOf(p placement) string {
	members := c.current()
	hasEnoughZones := len(countByZone(members)) >= replicasPerShard
	for shard := range c.shards {
		own := p.of(shard)
		if len(own) != replicasPerShard {
			return fmt.Sprintf("shard %d has %d directories: %v", shard, len(own), own)
		}
		if most := slices.Max(slices.Collect(maps.Values(countByZone(own.homes())))); hasEnoughZones && 2*most > len(own) {
			return fmt.Sprintf("one zone has a majority of shard %d: %v", shard, own)
		}
	}
	for _, m := range members {
		for _, other := range members {
			// A member of a small zone may need more replicas than one of a large zone.
			if (c.zones == 0 || m.zone() == other.zone()) && len(p.at(m)) > len(p.at(other))+1 {
				return fmt.Sprintf("%v and %v have uneven shares: %v", m, other, p)
			}
		}
	}
	return ""
}

// disagreement returns how the member's view differs from a placement at rest, or "".
func (m *member) disagreement(p placement) string {
	if flaw := m.probeHealth(); flaw != "" {
		return flaw
	}
	r := m.call("placement", readLimit)
	if r.outcome != history.OK {
		return "reports no placement"
	}
	for shard, voters := range strings.Split(r.text, ",") {
		if own := p.of(shard); !slices.Equal(strings.Fields(voters), urlsOf(own.homes())) {
			return fmt.Sprintf("names the voters [%s] in shard %d, whose directories are %v", voters, shard, own)
		}
	}
	return m.probeSetAside()
}

// probeSetAside returns how the member's health differs from the replicas that it has set aside, or "".
func (m *member) probeSetAside() string {
	var names []string
	for _, r := range m.setAsideOnDisk() {
		if !slices.Contains(m.cluster.recovered, r.shard) {
			return fmt.Sprint("has set aside ", r, " without a recovery")
		}
		names = append(names, r.nameSetAside())
	}
	r := m.call("set-aside", readLimit)
	if r.outcome != history.OK || !slices.Equal(slices.Sorted(slices.Values(strings.Fields(r.text))), names) {
		return fmt.Sprintf("has set aside %v, and its health says: %v", names, r)
	}
	return ""
}

// awaitPlacement waits until the directories obey all rules, and all members agree with them and plan no move.
func (c *cluster) awaitPlacement() {
	var p placement
	var flaw string
	isAtRest := func() bool {
		c.Sleep(probeInterval)
		p = c.placementOnDisk()
		if flaw = c.flawOf(p); flaw != "" {
			return false
		}
		for _, m := range c.current() {
			if view := m.disagreement(p); view != "" {
				flaw = fmt.Sprint(m, " ", view)
				return false
			}
		}
		return true
	}
	if c.Poll(isAtRest) {
		c.Logf("PLACED %v", p)
		if c.placed != nil {
			c.Coverage[movedReplicas] += len(p.without(c.placed))
		}
		c.placed = p
		c.awaitsRepair = false
		c.outages = outages{}
	} else if !c.Failed() {
		c.Fail("the replicas are not in place after %v: %s", *rig.Patience, flaw)
	}
}
