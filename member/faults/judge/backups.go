// Backups: taken during a run, and restored after it.

package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
)

// A run restores at most so many backups, apart from those that it takes after the faults.
const backupsMax = 8

// A backup is a read of all keys. Its lists are known once it is restored.
type backup struct {
	dump
	path string
	// The highest key that clients had used when it returned.
	lastKey int
}

// backUp asks the member to write a backup to a file outside its volume.
func (m *member) backUp() response {
	c := m.cluster
	c.backupCalls++
	b := &backup{dump: dump{member: m.number, called: c.now()}, path: fmt.Sprint(dataDirectory, "/backup-", c.backupCalls)}
	r := m.call("backup "+b.path, writeLimit)
	c.logf("%s at %v: %v", b.path, m, r)
	if r.outcome == ok && !c.closed {
		b.returned, b.lastKey = c.now(), c.register()
		c.backups = append(c.backups, b)
	}
	return r
}

// restoreBackups starts a cluster of one from each backup, in a scratch directory, and reads its state.
func (c *cluster) restoreBackups() (restored []*backup) {
	for _, b := range c.backups {
		limit, cancel := context.WithTimeout(context.Background(), *patience)
		// The router's loopback address is not reachable from the members.
		restore := exec.CommandContext(limit, "./server", "restore", b.path, b.path+".restored", fmt.Sprint("http://127.0.0.1:", peerPort))
		restore.Env, restore.Stderr = c.settings, c.log
		output, err := restore.Output()
		cancel()
		if err != nil {
			c.fail("%s of m%d cannot be restored (%v): %s", b.path, b.member, err, strings.TrimSpace(string(output)))
			continue
		}
		b.lists = parseLists(response{ok, string(output)})
		restored = append(restored, b)
	}
	return restored
}

// reads adds the backup to a history. If that is linearizable, the backup has every write that was acknowledged before its call.
func (b *backup) reads() (ops []operation) {
	for key := 1; key <= b.lastKey; key++ {
		ops = append(ops, b.asRead(key))
	}
	return ops
}

// precedes reports whether each list of the backup is the beginning of that in a later state. A read shows only its end.
func (b *backup) precedes(later *dump) bool {
	for key := 1; key <= listCount; key++ {
		own, other := b.lists[key], later.lists[key]
		if len(own) > len(other) || !slices.Equal(own, other[:len(own)]) {
			return false
		}
	}
	return true
}
