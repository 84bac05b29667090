// Backups: taken during a run, and restored after it.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"time"

	"judge/history"
	"judge/rig"
)

// A run restores at most so many backups, apart from those that it takes after the faults.
const backupsMax = 8

// A backup is a read of each shard, and no cut across them. Without shards it is one read of all keys.
type backup struct {
	// Known once it is restored.
	lists  map[int][]int
	member int
	// By shard.
	calls []span
	path  string
	// The highest key that clients had used when it returned.
	lastKey int
}

type span struct{ called, returned time.Duration }

// backUp asks the member to write a backup to a file outside its volume, one shard after another.
func (m *member) backUp() (r response) {
	c := m.cluster
	c.backupCalls++
	b := &backup{member: m.Number, path: fmt.Sprint(rig.DataDirectory, "/backup-", c.backupCalls)}
	for shard := range c.stateCount() {
		called := c.Now()
		if r = m.backUpShard(shard, b.path); r.outcome != history.OK {
			break
		}
		b.calls = append(b.calls, span{called, c.Now()})
	}
	c.Logf("%s at %v: %v", b.path, m, r)
	if r.outcome == history.OK && !c.closed {
		b.lastKey = c.register()
		c.backups = append(c.backups, b)
	}
	return r
}

// backUpShard turns to the other members if this one has no replica of the shard.
func (m *member) backUpShard(shard int, path string) response {
	request := fmt.Sprint("backup ", path, " ", shard)
	r := m.call(request, writeLimit)
	if !m.cluster.isSpread || r.text != "NoReplica" {
		return r
	}
	others := m.cluster.others(m)
	for _, i := range rand.Perm(len(others)) {
		if r = others[i].call(request, writeLimit); r.outcome != history.Refused {
			break
		}
	}
	return r
}

// restoreBackups starts a cluster of one from each backup, in a scratch directory, and reads its state.
func (c *cluster) restoreBackups() (restored []*backup) {
	for _, b := range c.backups {
		limit, cancel := context.WithTimeout(context.Background(), *rig.Patience)
		// The router's loopback address is not reachable from the members.
		restore := exec.CommandContext(limit, "./server", "restore", b.path, b.path+".restored", fmt.Sprint("http://127.0.0.1:", rig.PeerPort))
		restore.Env, restore.Stderr = c.settings, c.Log
		output, err := restore.Output()
		cancel()
		if err != nil {
			c.Fail("%s of m%d cannot be restored (%v): %s", b.path, b.member, err, strings.TrimSpace(string(output)))
			continue
		}
		b.lists = c.parseLists(string(output))
		restored = append(restored, b)
	}
	return restored
}

// reads adds the backup to a history. If that is linearizable, the backup has every write that was acknowledged before its call.
func (b *backup) reads(l layout) (ops []history.Operation) {
	for key := 1; key <= b.lastKey; key++ {
		call := b.calls[l.shardOf(key)]
		read := history.Dump{Lists: b.lists, Member: b.member, Called: call.called, Returned: call.returned}
		ops = append(ops, read.AsRead(key))
	}
	return ops
}

// precedes reports whether each list of the backup is the beginning of that in a later state. A read shows only its end.
func (b *backup) precedes(later *history.Dump) bool {
	for key := 1; key <= listCount; key++ {
		own, other := b.lists[key], later.Lists[key]
		if len(own) > len(other) || !slices.Equal(own, other[:len(own)]) {
			return false
		}
	}
	return true
}
