// The cluster of a run.

package main

import (
	"crypto/rand"
	"encoding/hex"
	"os"
	"slices"

	"judge/rig"
)

const (
	// The server keeps 1 GiB free. A tmpfs takes memory only for what is written.
	volumeBytes = 2 << 30
	// Beyond loopback, the members need TLS.
	secretFile = rig.DataDirectory + "/secret"
)

// A cluster is the state of a run.
type cluster struct {
	*rig.Run
	hosts []*rig.Host

	// All members that there have been.
	members map[id]*member
	// The members whose join has begun and whose removal is not confirmed, in the order of their IDs.
	voters []*member
	// The members that miss the present changes, whether or not these remove them.
	absent []*member
	// The leader of each term, as any member has named it.
	leaders map[int]id

	workload
}

func newCluster(run *rig.Run) *cluster {
	secret := make([]byte, 32)
	rand.Read(secret)
	rig.Must(os.WriteFile(secretFile, []byte(hex.EncodeToString(secret)), 0o600))
	return &cluster{Run: run, hosts: run.CreateHosts(hostCount, volumeBytes), members: map[id]*member{}, leaders: map[int]id{}}
}

// present returns the voters that no fault keeps away from the changes.
func (c *cluster) present() []*member { return without(c.voters, c.absent) }

// freeHost prefers the host that a member has just left, so that a URL gets another ID.
func (c *cluster) freeHost() *rig.Host {
	return without(c.hosts, hostsOf(slices.Concat(c.voters, c.absent)))[0]
}

func (c *cluster) withIDs(ids []id) (members []*member) {
	for _, id := range ids {
		members = append(members, c.members[id])
	}
	return members
}

func idsOf(members []*member) (ids []id) {
	for _, m := range members {
		ids = append(ids, m.id)
	}
	return ids
}

func hostsOf(members []*member) (hosts []*rig.Host) {
	for _, m := range members {
		hosts = append(hosts, m.host)
	}
	return hosts
}

// inParallel returns when the work for each item is done.
func (c *cluster) inParallel[T any](items []T, work func(T)) {
	done := make(chan struct{}, len(items))
	for _, item := range items {
		c.Spawn(func() {
			work(item)
			done <- struct{}{}
		})
	}
	c.Unlocked(func() {
		for range items {
			<-done
		}
	})
}
