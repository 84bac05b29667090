package main

import (
	"encoding/json/v2"
	"fmt"
	"os"
	"path/filepath"
)

// measurements has the runs with one number of clients, in the format of perf/src/results/measurements.rs.
type measurements struct {
	Title    string      `json:"title"`
	Pairs    [][2]string `json:"pairs"`
	Unranked []string    `json:"unranked"`
	Values   []value     `json:"values"`
}

type value struct {
	System string  `json:"system"`
	Round  int     `json:"round"`
	Figure string  `json:"figure"`
	Value  float64 `json:"value"`
}

// Only the first figure is ranked.
var figures = []struct {
	name string
	of   func(*result) float64
}{
	{"writes/s", func(r *result) float64 { return r.writes }},
	{"p50 ms", func(r *result) float64 { return r.p50 }},
	{"p99 ms", func(r *result) float64 { return r.p99 }},
	{"server us/write", func(r *result) float64 { return r.serverCPU }},
	{"client us/write", func(r *result) float64 { return r.clientCPU }},
	{"floor ms", func(r *result) float64 { return r.floor }},
	{"p50 / floor", func(r *result) float64 { return r.p50 / r.floor }},
}

func newMeasurements(p *plan, clients int, results []*result) measurements {
	m := measurements{Title: fmt.Sprintf("three members, %d clients, values of %d bytes", clients, p.valueSize)}
	for at, own := range p.servers {
		for _, other := range p.servers[at+1:] {
			m.Pairs = append(m.Pairs, [2]string{own.name, other.name})
		}
	}
	for _, figure := range figures[1:] {
		m.Unranked = append(m.Unranked, figure.name)
	}
	for _, r := range results {
		if r.clients != clients {
			continue
		}
		for _, figure := range figures {
			m.Values = append(m.Values, value{r.server, r.round, figure.name, figure.of(r)})
		}
	}
	return m
}

// save writes the file of --json.
func save(p *plan, results []*result) error {
	var all []measurements
	for _, clients := range p.clients {
		all = append(all, newMeasurements(p, clients, results))
	}
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(p.json), 0o755); err != nil {
		return err
	}
	return os.WriteFile(p.json, text, 0o644)
}
