// Package rig runs real servers in network namespaces, for a judge that injects faults.
//
// This file starts a process for each run, and prints the results.
package rig

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"
)

var (
	Patience = flag.Duration("patience", time.Minute, "the limit of each wait for the cluster, and of Porcupine's check")
	jobs     = flag.Int("jobs", 4, "the number of runs at the same time")
	isolated = flag.Bool("isolated", false, "internal: this process is one run, in its own namespaces")
)

const seedsMax = 1_000_000

// Main is the main function of a judge. expand turns the arguments into the names of runs, and run makes one of them.
func Main(usage string, expand func(arguments []string) ([]string, error), run func(name string) Result) {
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	if *isolated {
		Must(json.NewEncoder(os.Stdout).Encode(run(flag.Arg(0))))
		return
	}
	names, err := expand(flag.Args())
	if err != nil || len(names) == 0 || *jobs < 1 {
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

// Seeds replaces each range by its seeds. As in Rust, a range excludes its end.
func Seeds(arguments []string) (names []string, err error) {
	for _, argument := range arguments {
		firstText, endText, isRange := strings.Cut(argument, "..")
		first, firstErr := strconv.ParseUint(firstText, 10, 64)
		end, endErr := strconv.ParseUint(endText, 10, 64)
		switch {
		case firstErr == nil && !isRange:
			names = append(names, argument)
		case firstErr == nil && endErr == nil && first < end && end-first <= seedsMax:
			for seed := first; seed < end; seed++ {
				names = append(names, fmt.Sprint(seed))
			}
		default:
			return nil, fmt.Errorf("%q is no seed or range of seeds", argument)
		}
	}
	return names, nil
}

// runAll prints a line for each run and the totals, and reports whether all runs have passed.
func runAll(names []string) bool {
	Must(os.MkdirAll("logs", 0o755))
	results, slots := make(chan Result), make(chan struct{}, *jobs)
	go func() {
		for _, name := range names {
			slots <- struct{}{}
			go func() {
				results <- runIsolated(name)
				<-slots
			}()
		}
	}()
	calls, faults, coverage := Counts{}, Counts{}, Counts{}
	var cpu time.Duration
	var failed []string
	for range names {
		r := <-results
		r.print()
		calls.Add(r.Calls)
		faults.Add(r.Faults)
		coverage.Add(r.Coverage)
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
func runIsolated(name string) Result {
	judge, err := os.Executable()
	Must(err)
	arguments := []string{"--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", judge, "-isolated"}
	flag.Visit(func(given *flag.Flag) { arguments = append(arguments, fmt.Sprintf("-%s=%v", given.Name, given.Value)) })
	child := exec.Command("unshare", append(arguments, name)...)
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var stderr bytes.Buffer
	child.Stderr = &stderr
	began, r := time.Now(), Result{Name: name}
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
