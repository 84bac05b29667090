// One run, and how its goroutines take turns.

package rig

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// On a tmpfs that only this run sees.
	DataDirectory = "/run/faults"
	PollInterval  = 20 * time.Millisecond
)

// A Run has the clock, the log and the findings of one seed or case. Every goroutine holds its mutex except while it
// waits (see Unlocked), so code between two waits is atomic.
type Run struct {
	mutex sync.Mutex
	began time.Time
	Log   io.Writer

	Faults Counts
	// What shows that the servers were put to the test.
	Coverage Counts
	Problems []string
}

// A Heal ends a fault.
type Heal func()

// Begin returns with the mutex held. The run may take extraTime longer than others before it counts as hung.
func Begin(logName string, extraTime time.Duration) *Run {
	// A run mounts over /run and changes the firewall, so it must never share them with the machine.
	if os.Getpid() != 1 {
		panic("-isolated needs its own namespaces")
	}
	time.AfterFunc(5*time.Minute+10**Patience+extraTime, func() { panic("the run hangs") })
	log, err := os.Create("logs/" + logName + ".log")
	Must(err)
	Must(syscall.Mount("faults", "/run", "tmpfs", 0, ""))
	Must(os.Mkdir(DataDirectory, 0o700))
	r := &Run{began: time.Now(), Log: log, Faults: Counts{}, Coverage: Counts{}}
	r.mutex.Lock()
	return r
}

// Spawn starts a goroutine that holds the mutex.
func (r *Run) Spawn(work func()) {
	go func() {
		r.mutex.Lock()
		defer r.mutex.Unlock()
		work()
	}()
}

// Unlocked lets other goroutines run during wait, which must not touch the state of the run.
func (r *Run) Unlocked(wait func()) {
	r.mutex.Unlock()
	defer r.mutex.Lock()
	wait()
}

func (r *Run) Sleep(duration time.Duration) {
	r.Unlocked(func() { time.Sleep(duration) })
}

// Poll reports whether the condition has come true within the patience. It gives up early if the run has failed.
func (r *Run) Poll(condition func() bool) bool {
	for deadline := r.Now() + *Patience; !condition(); r.Sleep(PollInterval) {
		if r.Failed() || r.Now() > deadline {
			return false
		}
	}
	return true
}

// Await is Poll, and fails the run if the condition does not come true.
func (r *Run) Await(what string, condition func() bool) bool {
	met := r.Poll(condition)
	if !met && !r.Failed() {
		r.Fail("waited %v for %s", *Patience, what)
	}
	return met
}

// Now is the time since the run began.
func (r *Run) Now() time.Duration { return time.Since(r.began) }

func (r *Run) Logf(format string, arguments ...any) {
	fmt.Fprintf(r.Log, "%7.3f %s\n", r.Now().Seconds(), fmt.Sprintf(format, arguments...))
}

// Note counts and logs an injected fault.
func (r *Run) Note(fault string, details ...any) {
	r.Faults[fault]++
	r.Logf("FAULT %s %v", fault, details)
}

// Fail reports each problem once.
func (r *Run) Fail(format string, arguments ...any) {
	r.Logf("PROBLEM "+format, arguments...)
	if problem := fmt.Sprintf(format, arguments...); !slices.Contains(r.Problems, problem) {
		r.Problems = append(r.Problems, problem)
	}
}

func (r *Run) Failed() bool { return len(r.Problems) > 0 }

// Must is for errors of the judge's own environment, which say nothing about the cluster.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}
