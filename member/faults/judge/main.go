// The judge runs clusters of real servers under faults, and checks that they are linearizable and available.
// ../run.sh builds it, and starts it in the directory that has the server.
//
// This file starts a process for each seed and case, and prints the results.
//
// Start reading at run.go. The server is in ../src. ../disk.c injects disk faults by LD_PRELOAD, and member.go repeats its modes.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

var (
	jobs     = flag.Int("jobs", 4, "the number of runs at the same time")
	patience = flag.Duration("patience", time.Minute, "the limit of each wait for the cluster, and of Porcupine's check")
	isolated = flag.Bool("isolated", false, "internal: this process is one run, in its own namespaces")
)

const (
	problemsShownMax = 5
	seedsMax         = 1_000_000
)

func main() {
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: run.sh ci\n       run.sh [-optimized] [OPTION]... (SEED | FIRST..END | CASE)...")
		fmt.Fprintln(os.Stderr, "cases:", strings.Join(slices.Sorted(maps.Keys(cases)), ", "))
		flag.PrintDefaults()
	}
	flag.Parse()
	if *isolated {
		must(json.NewEncoder(os.Stdout).Encode(run(flag.Arg(0))))
		return
	}
	names, err := expand(flag.Args())
	if err != nil || len(names) == 0 || *jobs < 1 || *kills < 1 {
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		flag.Usage()
		os.Exit(2)
	}
	if !runAll(names) {
		os.Exit(1)
	}
}

// expand replaces each range by its seeds. As in Rust, a range excludes its end.
func expand(arguments []string) (names []string, err error) {
	if *sharded && *spread {
		return nil, errors.New("a cluster has one layout: give -shards or -spread")
	}
	for _, argument := range arguments {
		firstText, endText, isRange := strings.Cut(argument, "..")
		first, firstErr := strconv.ParseUint(firstText, 10, 64)
		end, endErr := strconv.ParseUint(endText, 10, 64)
		switch {
		case *sharded && cases[argument] != nil && !slices.Contains(casesWithShards, argument):
			return nil, fmt.Errorf("%q does not run with -shards: give seeds, or one of %v", argument, casesWithShards)
		case *spread && cases[argument] != nil && !slices.Contains(spreadCases, argument):
			return nil, fmt.Errorf("%q does not run with -spread: give seeds, or one of %v", argument, spreadCases)
		case cases[argument] != nil || firstErr == nil && !isRange:
			names = append(names, argument)
		case firstErr == nil && endErr == nil && first < end && end-first <= seedsMax:
			for seed := first; seed < end; seed++ {
				names = append(names, fmt.Sprint(seed))
			}
		default:
			return nil, fmt.Errorf("%q is no seed, range of seeds or case", argument)
		}
	}
	return names, nil
}

// runAll prints a line for each run and the totals, and reports whether all runs have passed.
func runAll(names []string) bool {
	must(os.MkdirAll("logs", 0o755))
	results, slots := make(chan result), make(chan struct{}, *jobs)
	go func() {
		for _, name := range names {
			slots <- struct{}{}
			go func() {
				results <- runIsolated(name)
				<-slots
			}()
		}
	}()
	calls, faults, coverage := counts{}, counts{}, counts{}
	var cpu time.Duration
	var failed []string
	for range names {
		r := <-results
		r.print()
		calls.add(r.Calls)
		faults.add(r.Faults)
		coverage.add(r.Coverage)
		cpu += r.cpu
		if len(r.Problems) > 0 {
			failed = append(failed, r.Name)
		}
	}
	fmt.Printf("%d calls: %v\n%d faults: %v\n", calls.sum(), calls, faults.sum(), faults)
	if len(coverage) > 0 {
		fmt.Println("at least", coverage)
	}
	fmt.Printf("%d of %d runs passed, in %.0f s of CPU time\n", len(names)-len(failed), len(names), cpu.Seconds())
	if len(failed) > 0 {
		directory, _ := os.Getwd()
		fmt.Printf("FAILED: %s; see %s/logs\n", strings.Join(failed, " "), directory)
	}
	return len(failed) == 0
}

// runIsolated gives a run its own network, mounts and processes. The kernel removes all of them when the run exits.
func runIsolated(name string) result {
	child := exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
		"./judge", "-isolated", "-patience", patience.String(), "-kills", fmt.Sprint(*kills),
		fmt.Sprint("-shards=", *sharded), fmt.Sprint("-spread=", *spread), name)
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var stderr bytes.Buffer
	child.Stderr = &stderr
	began, r := time.Now(), result{Name: name}
	output, err := child.Output()
	if err == nil {
		r.cpu = child.ProcessState.UserTime() + child.ProcessState.SystemTime()
		err = json.Unmarshal(output, &r)
	}
	if err != nil {
		r.Problems = []string{fmt.Sprintf("the judge has failed: %v\n%s", err, &stderr)}
	}
	r.took = time.Since(began)
	return r
}

// A result is what a run reports.
type result struct {
	Name                    string
	Summary                 string
	Problems                []string
	Calls, Faults, Coverage counts
	took, cpu               time.Duration
}

func (r result) print() {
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

type counts map[string]int

func (c counts) add(other counts) {
	for name, count := range other {
		c[name] += count
	}
}

func (c counts) sum() (sum int) {
	for _, count := range c {
		sum += count
	}
	return sum
}

func (c counts) String() string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, fmt.Sprint(c[name], " ", name))
	}
	return strings.Join(parts, ", ")
}

// must is for errors of the judge's own environment, which say nothing about the cluster.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
