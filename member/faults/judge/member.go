// One member: its process, its disk and its membership.

package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"judge/history"
	"judge/rig"
)

// Exit statuses of ../src/main.rs, and modes and scopes of ../disk.c.
const (
	exitRemoved    = 3
	exitDiskFailed = 4
	exitDiskFull   = 5
	exitOtherURL   = 6

	diskHealthy = 0
	diskFails   = 254
	diskHangs   = 255

	allFiles     = 0
	journalFiles = 1
	shardFiles   = 2
	rootFiles    = 3
)

// Log lines of raft-rs and of the transport.
var criticalMoment = regexp.MustCompile(`became leader|cast vote|MsgTimeoutNow|switched to conf|snapshot`)

type logLine struct {
	member *member
	// The prefix of a shard, or "".
	group string
	text  string
}

// A member is an address, and the server that runs there if there is one.
type member struct {
	*rig.Host
	cluster *cluster
	// The peer port of its next start.
	port int
	idle []*connection
	// The number of faults that prevent a restart.
	holds int

	// It was added and has not exited after a removal, so it should run.
	current bool
	// It is a read replica.
	isReplica bool
	// Its process accepts clients.
	ready bool
	// It has become a voter or a replica with its present disk.
	joined bool
	// Its disk was wiped, and the cluster may still count its former id as a voter.
	lostVote bool
	// Its removal was requested.
	leaving bool
	// A request to remove its URL may still be applied, so no member is added there.
	retired bool
	// The port that it leaves, from the request of a move until that is complete. Otherwise 0.
	movesFrom int
	// A request to move it may still be applied, and would replace a later one.
	mayMoveLate bool
	// Its volume has no free space, or has had none since its process was started.
	isFull, wasFull bool
	// A burst of writeAcrossMove is in flight.
	writesAcrossMove bool
	// The last times at which recordOutages has found it down, and running for uptimeMin.
	lastSeenDown, lastSeenUp time.Duration
}

func (m *member) url() string      { return m.urlAt(m.port) }
func (m *member) isMoving() bool   { return m.movesFrom != 0 }
func (m *member) modeFile() string { return m.Volume() + ".mode" }
func (m *member) isVoter() bool    { return m.current && m.joined && !m.leaving && !m.isReplica }

func (m *member) urlAt(port int) string { return fmt.Sprintf("http://%s:%d", m.IP(), port) }

func (m *member) start() {
	c := m.cluster
	arguments := []string{"./server", m.Volume(), m.url(), m.ClientAddress()}
	// A member that lists no other would bootstrap a cluster of one, so the first two are always listed.
	for _, listed := range c.where(func(other *member) bool { return other.current || other.Number < 2 }) {
		arguments = append(arguments, listed.url())
	}
	server := m.Command(arguments...)
	server.Env = append([]string{"LD_PRELOAD=./disk.so", "DISK_MODE=" + m.modeFile()}, c.settings...)
	if m.isReplica {
		server.Env = append(server.Env, "REPLICA=1")
	}
	if c.zones > 0 {
		server.Env = append(server.Env, "ZONE="+m.zone())
	}
	m.wasFull = m.isFull
	m.Launch(server, m)
}

func (m *member) HandleLine(line string) {
	c, group := m.cluster, shardPrefix.FindString(line)
	switch {
	case line == "READY":
		m.ready, m.joined, m.lostVote = true, true, false
	case strings.HasPrefix(line, group+"became leader"):
		c.lastElected, c.lastElectedIn[group] = m, m
		if m.isReplica {
			c.Fail("%v is a read replica, and leads", m)
		}
		if termAfterRecovery.MatchString(line) && !slices.Contains(c.recovered, shardOfGroup(group)) {
			m.judgeRecovery(shardOfGroup(group), line)
		}
	case strings.Contains(line, "starts an election to get leadership"):
		c.transfers++
	case recoverResponse.MatchString(line):
		m.noteRecoverResponse(line)
	case c.isSpread && group != "" && strings.HasPrefix(line, group+"switched to conf"):
		m.writeAcrossMove(shardOfGroup(group))
	case shardFailure.MatchString(line):
		c.Fail("%v: %s", m, line)
	}
	if criticalMoment.MatchString(line) {
		select {
		case c.criticalMoments <- logLine{m, group, line}:
		default:
		}
	}
}

func (m *member) HandleExit(state *os.ProcessState, lastLine string) {
	c := m.cluster
	m.ready = false
	m.closeIdleConnections()
	switch {
	case state.Success() || rig.WasKilled(state):
	case state.ExitCode() == exitRemoved && m.leaving:
		m.current = false
	case state.ExitCode() == exitOtherURL && m.isMoving():
		// The others may need its vote before they know that the move is committed.
		c.Note("move-postponed", m)
		m.port = m.movesFrom
	case state.ExitCode() == exitDiskFailed || state.ExitCode() == exitDiskFull && m.wasFull:
		m.holds++
		c.Sleep(500 * time.Millisecond)
		m.holds--
	default:
		c.Fail("%v has exited (%v): %s", m, state, lastLine)
		m.holds++
	}
}

func (m *member) holdDown() rig.Heal {
	m.holds++
	return func() { m.holds-- }
}

func (m *member) kill() rig.Heal {
	m.Signal(syscall.SIGKILL)
	return m.holdDown()
}

func (m *member) stop() rig.Heal {
	m.send("stop")
	return m.holdDown()
}

func (m *member) pause() rig.Heal {
	m.Signal(syscall.SIGSTOP)
	return func() {
		// A deposed leader finds these reads in its sockets when it resumes.
		for range 3 {
			m.cluster.Spawn(func() { m.get(randomList()) })
		}
		m.cluster.Sleep(10 * time.Millisecond)
		m.Signal(syscall.SIGCONT)
	}
}

func (m *member) setDisk(mode, scope byte) rig.Heal {
	// Not truncated, because the server has it mapped.
	file, err := os.OpenFile(m.modeFile(), os.O_CREATE|os.O_WRONLY, 0o600)
	rig.Must(err)
	defer file.Close()
	_, err = file.Write([]byte{mode, scope})
	rig.Must(err)
	return func() { m.setDisk(diskHealthy, allFiles) }
}

func (m *member) wipe() rig.Heal {
	restart := m.kill()
	m.cluster.awaitsRepair = m.cluster.isSpread
	// Set before the wait for other faults to see, and after it because a last READY may have been in the pipe.
	m.lostVote, m.joined = true, false
	m.AwaitExit()
	m.lostVote, m.joined = true, false
	m.cluster.lostReplicas = append(m.cluster.lostReplicas, m.replicasOnDisk()...)
	m.deleteData()
	return restart
}

func (m *member) add() {
	m.deleteData()
	m.current, m.joined, m.leaving, m.isReplica = true, false, false, false
}

// remove asks random members in the background, until one confirms the removal.
//
// If the member runs and the first request is refused, there is no second one. The member must then stay, like any other.
// With shards a removal goes on by itself once it has begun, so no member that reports that is asked again.
func (m *member) remove() {
	c := m.cluster
	m.leaving, m.retired = true, true
	runs := m.current
	c.Spawn(func() {
		for mayBeApplied := false; ; c.Sleep(50 * time.Millisecond) {
			asked := c.randomMember()
			if c.shards > 0 && mayBeApplied && slices.Contains(strings.Fields(asked.call("leaving", readLimit).text), m.url()) {
				continue
			}
			r := asked.call("remove "+m.url(), writeLimit)
			c.Logf("remove %v at %v: %v", m, asked, r)
			if r.outcome == history.OK || r.text == "NotAMember" {
				m.lostVote, m.retired = false, mayBeApplied
				return
			}
			if runs && !mayBeApplied && r.outcome == history.Refused && r.text != noConnection {
				c.Note("remove-refused", m)
				m.leaving, m.retired = false, false
				if !m.current {
					c.Fail("%v was removed, although that was refused: %v", m, r)
				}
				return
			}
			mayBeApplied = mayBeApplied || r.outcome == history.Unknown
		}
	})
}

func (c *cluster) randomMember() *member { return rig.Pick(rand.IntN, c.current()...) }
