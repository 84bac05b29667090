package main

import (
	"fmt"
	"time"

	hdr "github.com/HdrHistogram/hdrhistogram-go"
)

// result is one run.
type result struct {
	server  string
	clients int
	round   int
	// Writes per second; milliseconds; microseconds of processor time a write.
	writes, p50, p99, serverCPU, clientCPU float64
	failed                                 int64
	// Milliseconds of one sync and one round trip, measured just before.
	floor float64
}

func newResult(server string, clients int, h *hdr.Histogram, elapsed time.Duration, used usage, failed int64) *result {
	count := float64(max(h.TotalCount(), 1))
	return &result{
		server:    server,
		clients:   clients,
		writes:    float64(h.TotalCount()) / elapsed.Seconds(),
		p50:       float64(h.ValueAtPercentile(50)) / 1000,
		p99:       float64(h.ValueAtPercentile(99)) / 1000,
		serverCPU: float64(used.servers.Microseconds()) / count,
		clientCPU: float64(used.clients.Microseconds()) / count,
		failed:    failed,
	}
}

func (r *result) String() string {
	return fmt.Sprintf("RESULT server=%s clients=%d writes_per_s=%.0f p50_ms=%.2f p99_ms=%.2f "+
		"server_cpu_us_per_write=%.0f client_cpu_us_per_write=%.0f failed=%d floor_ms=%.2f",
		r.server, r.clients, r.writes, r.p50, r.p99, r.serverCPU, r.clientCPU, r.failed, r.floor)
}
