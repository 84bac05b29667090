// go-libraries is one process of a cluster that `perf/run.sh member` measures:
//
//	go-libraries dragonboat|hashicorp NUMBER ADDRESS...
//	go-libraries shards dragonboat SHARDS NUMBER ADDRESS...
//
// member/benches/harness/src/replicated.rs describes its requests and responses.
//
// dragonboat has the log tan with write buffers of 4 MiB, one worker of each kind, longer queues, and GOGC=100.
//
// With several shards it has one pebble database as its log, short queues and entry slices, GOGC=200, and no
// quiescence. With one shard it has tan and GOGC=100. A shard takes a snapshot after its part of 64 MiB, and at least
// 1 MiB.
//
// hashicorp/raft has raft-wal, a log cache, batches of 1,024, and GOGC=400.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	hdr "github.com/HdrHistogram/hdrhistogram-go"
)

const callTimeout = 10 * time.Second

// system is a library, as one process of the cluster sees it.
type system interface {
	about() string
	leads() bool
	// begin starts a write, or a linearizable read if data is nil.
	begin(data []byte) (call any)
	// wait returns the state after the call.
	wait(call any, isRead bool) uint64
	// compact takes a snapshot, and deletes all but the last entries of the log.
	compact(keep uint64) error
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// version returns the version of a module in this program.
func version(path string) string {
	info, _ := debug.ReadBuildInfo()
	return info.Deps[slices.IndexFunc(info.Deps, func(m *debug.Module) bool { return m.Path == path })].Version
}

func main() {
	if len(os.Args) > 5 && os.Args[1] == "shards" && os.Args[2] == "dragonboat" {
		startShards(must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4])), os.Args[5:]).serve()
		return
	}
	starts := map[string]func(*sum, int, []string) system{"dragonboat": startDragonboat, "hashicorp": startHashicorp}
	if len(os.Args) < 4 || starts[os.Args[1]] == nil {
		log.Fatal("this program is started by `perf/run.sh member`")
	}
	state := newSum(snapshotBytes)
	s := starts[os.Args[1]](state, must(strconv.Atoi(os.Args[2])), os.Args[3:])
	go state.compactWhenDue(s)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		if in.Text() == "status" {
			fmt.Printf("leads=%t applied=%d about=%s\n", s.leads(), state.bytes.Load(), s.about())
			continue
		}
		var mode string
		var inFlight, size int
		var warmup, duration time.Duration
		must(fmt.Sscan(in.Text(), &mode, &inFlight, &size, &warmup, &duration))
		var data []byte
		if mode == "write" {
			data = slices.Repeat([]byte{7}, size)
		}
		var writer *writer
		if mode == "read+write" {
			writer = startWriter(s)
		}
		load(s, state, inFlight, data, writer, warmup*time.Microsecond, duration*time.Microsecond)
	}
}

// writer keeps one write of 256 bytes open beside the reads.
type writer struct {
	acknowledged atomic.Uint64
	stop         chan struct{}
}

func startWriter(s system) *writer {
	w := &writer{stop: make(chan struct{})}
	go func() {
		for data := slices.Repeat([]byte{7}, 256); ; {
			select {
			case <-w.stop:
				return
			default:
				w.acknowledged.Store(s.wait(s.begin(data), false))
			}
		}
	}()
	return w
}

// load keeps inFlight calls open, and measures as member/benches/load does.
func load(s system, state *sum, inFlight int, data []byte, writer *writer, warmup, duration time.Duration) {
	latencies, expected := hdr.New(1, int64(time.Minute), 3), state.bytes.Load()
	calls, began, start := make([]any, inFlight), make([]time.Duration, inFlight), time.Now()
	least := make([]uint64, inFlight)
	if writer != nil {
		defer func() { writer.stop <- struct{}{} }()
	}
	for n := range calls {
		began[n], calls[n] = time.Since(start), s.begin(data)
	}
	var since time.Duration
	var snapshots uint64
	stopped := false
	for n := 0; calls[n] != nil; n = (n + 1) % inFlight {
		expected += uint64(len(data))
		if found := s.wait(calls[n], data == nil); writer == nil && found != expected {
			log.Fatal("a write was lost, repeated or reordered")
		} else if found < least[n] {
			log.Fatal("a read was stale")
		}
		now := time.Since(start)
		switch {
		case stopped || now < warmup:
		case since == 0:
			fmt.Println("measuring")
			since, snapshots = now, state.snapshots.Load()
		default:
			check(latencies.RecordValue(int64(now - began[n])))
			if stopped = now-since >= duration; stopped {
				report(latencies, now-since, state.snapshots.Load()-snapshots)
			}
		}
		if calls[n] = nil; !stopped {
			if writer != nil {
				least[n] = writer.acknowledged.Load()
			}
			began[n], calls[n] = now, s.begin(data)
		}
	}
}

func report(latencies *hdr.Histogram, elapsed time.Duration, snapshots uint64) {
	fmt.Printf("calls=%d elapsed_ns=%d p50_ns=%d p99_ns=%d snapshots=%d\n", latencies.TotalCount(), elapsed,
		latencies.ValueAtPercentile(50), latencies.ValueAtPercentile(99), snapshots)
}
