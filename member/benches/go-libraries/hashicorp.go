package main

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

const (
	// The largest MaxAppendEntries that the library accepts.
	batchEntries = 1024
	// More than the writes in flight, so that replication does not read the log.
	cachedEntries = 16384
	connections   = 3
	// 100 and 1,600 are slower.
	hashicorpGCPercent = 400
)

type hashicorpMember struct {
	raft *raft.Raft
}

func startHashicorp(state *sum, number int, addresses []string) system {
	debug.SetGCPercent(hashicorpGCPercent)
	c := raft.DefaultConfig()
	c.LocalID, c.LogLevel = raft.ServerID(addresses[number]), "WARN"
	c.MaxAppendEntries, c.BatchApplyCh = batchEntries, true
	// Only compact takes snapshots.
	c.SnapshotThreshold = math.MaxUint64
	check(os.MkdirAll("data/log", 0o700))
	store := must(wal.Open("data/log"))
	snapshots := must(raft.NewFileSnapshotStore("data", 1, os.Stderr))
	transport := must(raft.NewTCPTransport(addresses[number], nil, connections, callTimeout, os.Stderr))
	var members raft.Configuration
	for _, address := range addresses {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(address), Address: raft.ServerAddress(address)})
	}
	check(raft.BootstrapCluster(c, store, store, snapshots, transport, members))
	cache := must(raft.NewLogCache(cachedEntries, store))
	return &hashicorpMember{must(raft.NewRaft(c, hashicorpSum{state}, cache, store, snapshots, transport))}
}

func (m *hashicorpMember) about() string {
	return fmt.Sprintf("hashicorp/raft %s with raft-wal %s, a log cache and batches of %d, %s, GOGC=%d",
		version("github.com/hashicorp/raft"), version("github.com/hashicorp/raft-wal"), batchEntries, runtime.Version(), hashicorpGCPercent)
}

func (m *hashicorpMember) leads() bool { return m.raft.State() == raft.Leader }

// The library has no ReadIndex. VerifyLeader also counts responses to heartbeats that were sent before the call.
func (m *hashicorpMember) begin(data []byte) any {
	if data == nil {
		check(errors.New("hashicorp/raft has no ReadIndex: measure only its writes"))
	}
	return m.raft.Apply(data, 0)
}

func (m *hashicorpMember) wait(call any, _ bool) uint64 {
	check(call.(raft.Future).Error())
	return call.(raft.ApplyFuture).Response().(uint64)
}

func (m *hashicorpMember) compact(keep uint64) error {
	c := m.raft.ReloadableConfig()
	c.TrailingLogs = keep
	check(m.raft.ReloadConfig(c))
	return m.raft.Snapshot().Error()
}

// hashicorpSum is a raft.BatchingFSM.
type hashicorpSum struct{ *sum }

func (s hashicorpSum) Apply(entry *raft.Log) any { return s.add(entry.Data) }

func (s hashicorpSum) ApplyBatch(entries []*raft.Log) []any {
	results := make([]any, len(entries))
	for n, entry := range entries {
		if entry.Type == raft.LogCommand {
			results[n] = s.Apply(entry)
		}
	}
	return results
}

func (s hashicorpSum) Snapshot() (raft.FSMSnapshot, error) { return frozen(s.bytes.Load()), nil }
func (s hashicorpSum) Restore(from io.ReadCloser) error    { return s.restore(from) }

func (f frozen) Persist(to raft.SnapshotSink) error {
	if err := f.write(to); err != nil {
		return errors.Join(err, to.Cancel())
	}
	return to.Close()
}

func (f frozen) Release() {}
