package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/plugin/tan"
	sm "github.com/lni/dragonboat/v4/statemachine"
)

// 400 is no faster, and 1,600 is slower.
const dragonboatGCPercent = 100

// dragonboatMember is a replica of one shard.
type dragonboatMember struct {
	host      *dragonboat.NodeHost
	session   *client.Session
	shard, id uint64
}

func startDragonboat(state *sum, number int, addresses []string) system {
	// The default queues refuse more than 2,048 writes in flight.
	useSoftSettings(map[string]int{"IncomingProposalQueueLength": 16384, "IncomingReadIndexQueueLength": 16384})
	debug.SetGCPercent(dragonboatGCPercent)
	return startReplica(startHost(addresses[number], withTan(oneWorker())), 1, state, number, addresses)
}

// useSoftSettings writes a file that dragonboat reads before main starts, and so starts the program again.
func useSoftSettings(settings map[string]int) {
	const name = "dragonboat-soft-settings.json"
	if _, err := os.Stat(name); err != nil {
		check(os.WriteFile(name, must(json.Marshal(settings)), 0o600))
		check(syscall.Exec(must(os.Executable()), os.Args, os.Environ()))
	}
}

// oneWorker has one worker of each kind, and one log. The defaults are for many groups on many cores.
func oneWorker() config.ExpertConfig {
	expert := config.GetDefaultExpertConfig()
	expert.Engine = config.EngineConfig{ExecShards: 1, CommitShards: 1, ApplyShards: 1, SnapshotShards: 1, CloseShards: 1}
	expert.LogDB.Shards = 1
	return expert
}

func withTan(expert config.ExpertConfig) config.ExpertConfig {
	// tan allocates 16 of these buffers. With the default of 2 GiB in all, the collector never runs, and all garbage takes fresh pages.
	expert.LogDB.KVWriteBufferSize = 4 << 20
	expert.LogDBFactory = tan.Factory
	return expert
}

func startHost(address string, expert config.ExpertConfig) *dragonboat.NodeHost {
	return must(dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir: "data", RTTMillisecond: 100, RaftAddress: address, Expert: expert,
	}))
}

func startReplica(host *dragonboat.NodeHost, shard uint64, state *sum, number int, addresses []string) *dragonboatMember {
	members, id := map[uint64]string{}, uint64(number+1)
	for n, address := range addresses {
		members[uint64(n+1)] = address
	}
	machine := func(_, _ uint64) sm.IConcurrentStateMachine { return dragonboatSum{state} }
	check(host.StartConcurrentReplica(members, false, machine, config.Config{
		ReplicaID: id, ShardID: shard, ElectionRTT: 10, HeartbeatRTT: 1, CheckQuorum: true, PreVote: true,
	}))
	return &dragonboatMember{host, host.GetNoOPSession(shard), shard, id}
}

func (m *dragonboatMember) about() string {
	return fmt.Sprintf("dragonboat %s with its log tan, write buffers of 4 MiB, %s, GOGC=%d",
		version("github.com/lni/dragonboat/v4"), runtime.Version(), dragonboatGCPercent)
}

// leader returns 0 if the leader is unknown.
func (m *dragonboatMember) leader() uint64 {
	if leader, _, isKnown, _ := m.host.GetLeaderID(m.shard); isKnown {
		return leader
	}
	return 0
}

func (m *dragonboatMember) leads() bool { return m.leader() == m.id }

func (m *dragonboatMember) begin(data []byte) any {
	if data == nil {
		return must(m.host.ReadIndex(m.shard, callTimeout))
	}
	return must(m.host.Propose(m.session, data, callTimeout))
}

func (m *dragonboatMember) wait(call any, isRead bool) uint64 {
	request := call.(*dragonboat.RequestState)
	defer request.Release()
	result := <-request.AppliedC()
	if !result.Completed() {
		log.Fatalf("a call failed: %+v", result)
	}
	if isRead {
		return must(m.host.ReadLocalNode(request, nil)).(uint64)
	}
	return result.GetResult().Value
}

func (m *dragonboatMember) compact(keep uint64) error {
	limit, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	option := dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: keep}
	_, err := m.host.SyncRequestSnapshot(limit, m.shard, option)
	return err
}

// dragonboatSum applies batches, and goes on during a snapshot.
type dragonboatSum struct{ *sum }

func (s dragonboatSum) Update(entries []sm.Entry) ([]sm.Entry, error) {
	for n := range entries {
		entries[n].Result.Value = s.add(entries[n].Cmd)
	}
	return entries, nil
}

func (s dragonboatSum) Lookup(any) (any, error)       { return s.bytes.Load(), nil }
func (s dragonboatSum) PrepareSnapshot() (any, error) { return frozen(s.bytes.Load()), nil }
func (s dragonboatSum) Close() error                  { return nil }

func (s dragonboatSum) SaveSnapshot(state any, to io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	return state.(frozen).write(to)
}

func (s dragonboatSum) RecoverFromSnapshot(from io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	return s.restore(from)
}
