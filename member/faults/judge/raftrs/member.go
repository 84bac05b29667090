// One member: its command, its process, and the exits that it may have.

package main

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"syscall"
	"time"

	"judge/rig"
)

const (
	// The exit status of a start that the server refuses.
	exitRefused  = 1
	restartDelay = 500 * time.Millisecond
)

// A member is one ID.
type member struct {
	cluster *cluster
	id      id
	host    *rig.Host
	client  *http.Client
	// The member that it has joined, or nil for the first one. Each start names it, as under a supervisor.
	seed *member

	runs bool
	// The calls of callAll that are in flight.
	calls int
	// It has been started with --join, and has not reported a status yet.
	isJoining bool
	// Its process must exit with 0, because it has got SIGTERM or creates the cluster.
	isStopping bool
	// Its process has got SIGKILL.
	isKilled bool
	// Its removal was requested.
	isLeaving bool
	// Its data directory was deleted.
	hasLostDisk bool
	// It is not started again, and another member may have its host.
	isGone bool
}

func (c *cluster) newMember(id id, seed *member) *member {
	m := &member{cluster: c, id: id, host: c.freeHost(), client: newClient(), seed: seed, isJoining: seed != nil}
	m.deleteData()
	c.members[id] = m
	c.voters = append(c.voters, m)
	return m
}

func (m *member) String() string    { return fmt.Sprint("m", m.id) }
func (m *member) url() string       { return fmt.Sprintf("https://%s:%d", m.host.IP(), rig.PeerPort) }
func (m *member) directory() string { return m.host.Volume() + "/data" }
func (m *member) deleteData()       { rig.Must(os.RemoveAll(m.directory())) }

func (m *member) start() {
	flags := []string{"--clients", m.host.ClientAddress(), "--secret", secretFile}
	if m.seed != nil {
		flags = append(flags, "--join", m.seed.url())
	}
	m.launch(flags...)
}

func (m *member) launch(flags ...string) {
	command := []string{*server, "--cluster", "faults", "--id", fmt.Sprint(m.id), "--directory", m.directory(), "--url", m.url()}
	process := m.host.Command(slices.Concat(command, flags)...)
	// The last line of an error is then its cause, and no backtrace.
	process.Env = append(os.Environ(), "RUST_LIB_BACKTRACE=0")
	m.runs, m.isStopping, m.isKilled = true, false, false
	m.host.Launch(process, m)
}

// HandleLine ignores the log, whose format the server does not document.
func (m *member) HandleLine(string) {}

func (m *member) HandleExit(state *os.ProcessState, lastLine string) {
	m.runs = false
	m.client.CloseIdleConnections()
	switch {
	case m.isKilled && rig.WasKilled(state):
	case m.hasLostDisk && state.ExitCode() == exitRefused:
	case !m.hasLostDisk && state.Success() && (m.isStopping || m.isLeaving):
	case m.isJoining && state.ExitCode() == exitRefused:
		// A join can time out on a slow machine. The wait for the new voter limits the attempts.
		m.cluster.Coverage["joins repeated"]++
		m.cluster.Sleep(restartDelay)
		if !m.runs && !m.cluster.Failed() {
			m.start()
		}
	default:
		m.cluster.Fail("%v has exited (%v): %s", m, state, lastLine)
	}
}

// signal never hits a later member at the same host.
func (m *member) signal(signal syscall.Signal) {
	if m.runs {
		m.host.Signal(signal)
	}
}

// stop takes SIGKILL or SIGTERM.
func (m *member) stop(signal syscall.Signal) {
	m.isKilled, m.isStopping = signal == syscall.SIGKILL, signal == syscall.SIGTERM
	m.signal(signal)
}

func (m *member) kill() {
	if m.runs {
		m.stop(syscall.SIGKILL)
		m.host.AwaitExit()
	}
}

func (m *member) awaitExit(cause string) {
	m.cluster.Await(fmt.Sprintf("the exit of %v (%s)", m, cause), func() bool { return !m.runs })
}
