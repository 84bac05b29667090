package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	hdr "github.com/HdrHistogram/hdrhistogram-go"
	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/logger"
)

const (
	shardsGCPercent = 200
	// All shards share so many places for proposals, but each has the minimum.
	proposalsMax, shardProposalsMin = 16384, 64
	// A shard takes a snapshot after its part of snapshotBytes, or after this much.
	shardSnapshotBytesMin = 1 << 20
	// A probe looks for a leader so often, and repeats a write after the timeout.
	probePause, probeTimeout = 10 * time.Millisecond, 2 * time.Second
)

// shardedHost is dragonboat with a replica of each shard. member/benches/harness/src/replicated.rs describes its requests.
type shardedHost struct {
	replicas []*dragonboatMember
	states   []*sum
	members  uint64
	about    string
}

func startShards(count, number int, addresses []string) *shardedHost {
	// Each shard allocates its queues, and in each round a new slice of entries, so these are short.
	settings := map[string]int{
		"IncomingProposalQueueLength": max(proposalsMax/count, shardProposalsMin), "IncomingReadIndexQueueLength": 64,
		"InMemEntrySliceSize": 16, "MinEntrySliceFreeSize": 4,
	}
	if count > 16 {
		settings["SendQueueLength"], settings["ReceiveQueueLength"] = 32768, 128
	}
	useSoftSettings(settings)
	for _, name := range []string{"config", "dragonboat", "logdb", "pebblekv", "raft", "raftpb", "rsm", "tan", "transport"} {
		logger.GetLogger(name).SetLevel(logger.ERROR)
	}
	// tan fsyncs each shard separately, and pebble all at once.
	expert, logName, gcPercent := oneWorker(), "one pebble database", shardsGCPercent
	if count == 1 {
		expert, logName, gcPercent = withTan(expert), "tan", dragonboatGCPercent
	}
	debug.SetGCPercent(gcPercent)
	h := &shardedHost{members: uint64(len(addresses))}
	h.about = fmt.Sprintf("dragonboat %s with %s as its log, short queues and slices, no quiescence, %s, GOGC=%d",
		version("github.com/lni/dragonboat/v4"), logName, runtime.Version(), gcPercent)
	host := startHost(addresses[number], expert)
	for shard := range uint64(count) {
		state := newSum(max(snapshotBytes/uint64(count), shardSnapshotBytesMin))
		replica := startReplica(host, shard+1, state, number, addresses)
		go state.compactWhenDue(replica)
		h.replicas, h.states = append(h.replicas, replica), append(h.states, state)
	}
	return h
}

func (h *shardedHost) serve() {
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		switch request, arguments, _ := strings.Cut(in.Text(), " "); request {
		case "status":
			isReady := !slices.ContainsFunc(h.replicas, func(m *dragonboatMember) bool { return m.leader() == 0 })
			applied := h.total(func(s *sum) uint64 { return s.bytes.Load() })
			fmt.Printf("led=%d ready=%t applied=%d about=%s\n", len(h.led()), isReady, applied, h.about)
		case "balance":
			fmt.Printf("moving=%d\n", h.balance())
		case "probe":
			dead := -1
			if arguments != "" {
				must(fmt.Sscan(arguments, &dead))
			}
			forEach(h.replicas, func(m *dragonboatMember) { m.probe(uint64(dead + 1)) })
			fmt.Println("written")
		case "write":
			var window, size int
			var warmup, duration time.Duration
			must(fmt.Sscan(arguments, &window, &size, &warmup, &duration))
			data, meter := slices.Repeat([]byte{7}, size), h.startMeter(warmup*time.Microsecond, duration*time.Microsecond)
			forEach(h.led(), func(m *dragonboatMember) { m.load(window, data, meter) })
		default:
			log.Fatal("unknown request: ", in.Text())
		}
	}
}

func (h *shardedHost) led() []*dragonboatMember {
	return slices.DeleteFunc(slices.Clone(h.replicas), func(m *dragonboatMember) bool { return !m.leads() })
}

func (h *shardedHost) total(of func(*sum) uint64) (total uint64) {
	for _, state := range h.states {
		total += of(state)
	}
	return total
}

// balance transfers leadership so that the members take turns by shard. It returns the number of transfers.
func (h *shardedHost) balance() (moving int) {
	for _, m := range h.led() {
		if target := m.shard%h.members + 1; target != m.id {
			// It fails while an earlier request is pending. The next call repeats it.
			_ = m.host.RequestLeaderTransfer(m.shard, target)
			moving++
		}
	}
	return moving
}

// forEach runs the job for all replicas at once, and waits.
func forEach(replicas []*dragonboatMember, job func(*dragonboatMember)) {
	var group sync.WaitGroup
	for _, m := range replicas {
		group.Go(func() { job(m) })
	}
	group.Wait()
}

// probe returns when the shard has taken a write. It sends none to the dead replica, because that would wait for its timeout.
func (m *dragonboatMember) probe(dead uint64) {
	for ; ; time.Sleep(probePause) {
		if leader := m.leader(); leader == 0 || leader == dead {
			continue
		}
		if request, err := m.host.Propose(m.session, []byte{7}, probeTimeout); err == nil {
			if result := <-request.AppliedC(); result.Completed() {
				return
			}
		}
	}
}

// load keeps window writes open until the meter stops.
func (m *dragonboatMember) load(window int, data []byte, meter *meter) {
	calls, began := make([]*dragonboat.RequestState, window), make([]time.Duration, window)
	begin := func(n int, now time.Duration) { began[n], calls[n] = now, m.begin(data).(*dragonboat.RequestState) }
	for n := range calls {
		begin(n, time.Since(meter.start))
	}
	var last uint64
	for n := 0; calls[n] != nil; n = (n + 1) % window {
		found := m.wait(calls[n], false)
		if last != 0 && found != last+uint64(len(data)) {
			log.Fatal("a write was lost, repeated or reordered")
		}
		last, calls[n] = found, nil
		if now, goesOn := meter.record(began[n]); goesOn {
			begin(n, now)
		}
	}
}

// meter measures the writes of all shards, as that of member/benches/load does.
type meter struct {
	start                   time.Time
	warmup, duration, since time.Duration
	countSnapshots          func() uint64
	lock                    sync.Mutex
	latencies               *hdr.Histogram
	snapshots               uint64
	stopped                 bool
}

func (h *shardedHost) startMeter(warmup, duration time.Duration) *meter {
	count := func() uint64 { return h.total(func(s *sum) uint64 { return s.snapshots.Load() }) }
	latencies := hdr.New(1, int64(time.Minute), 3)
	return &meter{start: time.Now(), warmup: warmup, duration: duration, countSnapshots: count, latencies: latencies}
}

// record notes a write that has just completed. Times count from the start.
func (m *meter) record(began time.Duration) (now time.Duration, goesOn bool) {
	now = time.Since(m.start)
	m.lock.Lock()
	defer m.lock.Unlock()
	switch {
	case m.stopped || now < m.warmup:
	case m.since == 0:
		fmt.Println("measuring")
		m.since, m.snapshots = now, m.countSnapshots()
	default:
		check(m.latencies.RecordValue(int64(now - began)))
		if m.stopped = now-m.since >= m.duration; m.stopped {
			report(m.latencies, now-m.since, m.countSnapshots()-m.snapshots)
		}
	}
	return now, !m.stopped
}
