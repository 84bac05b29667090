// What a run reports.

package rig

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const problemsShownMax = 5

// A Result is printed as one line, and one for each of its first problems.
type Result struct {
	Name                    string
	Summary                 string
	Problems                []string
	Calls, Faults, Coverage Counts
	took, cpu               time.Duration
}

func (r Result) print() {
	verdict := "ok"
	if len(r.Problems) > 0 {
		verdict = "FAILED"
	}
	if len(r.Coverage) > 0 {
		r.Summary += fmt.Sprint("; ", r.Coverage)
	}
	fmt.Printf("%-16s %-6s %3.0f s %5d calls %3d faults  %s\n",
		r.Name, verdict, r.took.Seconds(), r.Calls.sum(), r.Faults.sum(), r.Summary)
	for _, problem := range r.Problems[:min(len(r.Problems), problemsShownMax)] {
		fmt.Println("   ", problem)
	}
}

// Counts has the number of events of each name.
type Counts map[string]int

func (c Counts) Add(other Counts) {
	for name, count := range other {
		c[name] += count
	}
}

func (c Counts) sum() (sum int) {
	for _, count := range c {
		sum += count
	}
	return sum
}

func (c Counts) String() string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, fmt.Sprint(c[name], " ", name))
	}
	return strings.Join(parts, ", ")
}
