package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	hdr "github.com/HdrHistogram/hdrhistogram-go"
	"golang.org/x/sys/unix"
)

// result is the line for machines, with the names and the order of src/result_line.rs.
type result struct {
	Implementation    string   `json:"impl"`
	Mode              string   `json:"mode"`
	Host              string   `json:"host"`
	Followers         int      `json:"followers"`
	EntrySize         int      `json:"entry_size"`
	EntriesPerMessage int      `json:"entries_per_message"`
	MsgsPerS          float64  `json:"msgs_per_s"`
	EntriesPerS       float64  `json:"entries_per_s"`
	BytesPerS         float64  `json:"bytes_per_s"`
	CPUNsPerMsg       float64  `json:"cpu_ns_per_msg"`
	P50               *float64 `json:"p50_us"`
	P90               *float64 `json:"p90_us"`
	P99               *float64 `json:"p99_us"`
	P999              *float64 `json:"p999_us"`
	Max               *float64 `json:"max_us"`
	Dropped           uint64   `json:"dropped"`
	Samples           int64    `json:"samples"`
}

func (r *result) String() string {
	us := func(value *float64) string {
		if value == nil {
			return "-"
		}
		return strconv.FormatFloat(*value, 'f', 1, 64)
	}
	return fmt.Sprintf("RESULT impl=%s mode=%s host=%s followers=%d entry_size=%d entries_per_message=%d "+
		"msgs_per_s=%.0f entries_per_s=%.0f bytes_per_s=%.0f cpu_ns_per_msg=%.1f "+
		"p50_us=%s p90_us=%s p99_us=%s p999_us=%s max_us=%s dropped=%d samples=%d",
		r.Implementation, r.Mode, r.Host, r.Followers, r.EntrySize, r.EntriesPerMessage,
		r.MsgsPerS, r.EntriesPerS, r.BytesPerS, r.CPUNsPerMsg,
		us(r.P50), us(r.P90), us(r.P99), us(r.P999), us(r.Max), r.Dropped, r.Samples)
}

// report writes the files, prints the figures and fails if messages were lost without a rate to blame.
func report(p *plan, m *meter) error {
	latencies, count := newHistogram(), uint64(0)
	for _, f := range m.followers {
		f.mu.Lock()
		latencies.Merge(f.latencies)
		count += f.measured
		f.mu.Unlock()
	}
	elapsed := float64(m.closed.now-m.opened.now) / 1e9
	r := &result{
		Implementation: implementation, Mode: p.mode, Host: p.host, Followers: p.followers,
		EntrySize: p.entrySize, EntriesPerMessage: p.entriesPerMessage,
		MsgsPerS:    float64(count) / elapsed,
		EntriesPerS: float64(count) * float64(p.entriesPerMessage) / elapsed,
		BytesPerS:   float64(count) * float64(p.entriesPerMessage) * float64(p.entrySize) / elapsed,
		CPUNsPerMsg: float64(m.closed.cpu-m.opened.cpu) / float64(max(count, 1)),
		P50:         at(latencies, 50), P90: at(latencies, 90), P99: at(latencies, 99),
		P999: at(latencies, 99.9), Max: at(latencies, 100), Dropped: m.dropped(), Samples: latencies.TotalCount(),
	}
	saved := writeFiles(p, r, percentiles(latencies), elapsed, latencies)
	// What cannot be saved is printed nevertheless.
	out := os.Stdout
	if isStandard(p.json) {
		out = os.Stderr
	}
	fmt.Fprintln(out, implementation, "always uses", fixedFlags)
	printPercentiles(out, "latency", latencies)
	printPercentiles(out, "sent late", m.lateness)
	fmt.Fprintln(out, r)
	if saved != nil {
		return saved
	}
	if r.Dropped > 0 && p.rate == 0 {
		return fmt.Errorf("%d messages were dropped although the load waits for credit", r.Dropped)
	}
	return nil
}

// at is a percentile in microseconds, or nothing of nothing.
func at(h *hdr.Histogram, percentile float64) *float64 {
	if h.TotalCount() == 0 {
		return nil
	}
	us := float64(h.ValueAtQuantile(percentile)) / 1e3
	return &us
}

// percentiles are pairs of a name and microseconds, as the JSON has them. Those with fewer than ten
// samples above them are left out.
func percentiles(h *hdr.Histogram) [][2]any {
	pairs := [][2]any{}
	for _, percentile := range []float64{50, 75, 90, 95, 99, 99.9, 99.99, 100} {
		name := "p" + strconv.FormatFloat(percentile, 'f', -1, 64)
		if percentile == 100 {
			name = "max"
		}
		above := h.TotalCount() * int64(math.Round((100-percentile)*100)) / 10_000
		if us := at(h, percentile); us != nil && (above >= 10 || percentile == 100) {
			pairs = append(pairs, [2]any{name, *us})
		}
	}
	return pairs
}

func printPercentiles(out io.Writer, what string, h *hdr.Histogram) {
	for _, pair := range percentiles(h) {
		fmt.Fprintf(out, "  %s %6s %12.1f us\n", what, pair[0], pair[1])
	}
}

// isStandard tells whether a file means standard output, as in src/output.rs.
func isStandard(file string) bool {
	return slices.Contains([]string{"-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"}, file)
}

func writeFile(path string, text []byte) error {
	if isStandard(path) {
		_, err := os.Stdout.Write(text)
		if errors.Is(err, unix.EPIPE) {
			return nil
		}
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

func writeFiles(p *plan, r *result, percentiles [][2]any, elapsed float64, latencies *hdr.Histogram) error {
	if p.json != "" {
		run := map[string]string{"program": implementation, "load": p.name()}
		reports := []map[string]any{{"result": r, "percentiles_us": percentiles, "elapsed_s": elapsed, "run": run}}
		text, err := json.MarshalIndent(reports, "", "  ")
		if err != nil {
			return err
		}
		if err := writeFile(p.json, append(text, '\n')); err != nil {
			return err
		}
	}
	if p.hgrm == "" {
		return nil
	}
	if err := os.MkdirAll(p.hgrm, 0o755); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(p.hgrm, implementation+"-"+p.label()+".hgrm"))
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = latencies.PercentilesPrint(file, 5, 1000)
	return err
}
