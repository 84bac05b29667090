// Runs with one aimed fault. Their histories are checked like those of seeds.
//
// In stale-read, Porcupine must reject a server that deliberately serves stale reads.

package main

import (
	"fmt"
	"strings"
	"time"

	"judge/history"
	"judge/rig"
)

// Each case returns a summary for its line of the output.
var cases = map[string]func(*cluster) string{
	"hello":            resetHellos,
	"slow-link":        writeOverSlowLink,
	"live-leader":      disturbLiveLeader,
	"no-room":          lackRoomForSnapshots,
	"stale-read":       provokeStaleRead,
	"failover":         measureFailover,
	"dead-member":      loseMember,
	"zone":             cutOffZone,
	"majority-killed":  recoverFromKilled,
	"majority-cut-off": recoverFromCutOff,
}

// startThree returns a follower of a new cluster of three, or nil if the run has failed.
func (c *cluster) startThree(settings ...string) *member {
	c.start(3, settings...)
	c.awaitRecovery()
	leader, _ := c.awaitLeader()
	if leader == nil {
		return nil
	}
	return c.others(leader)[0]
}

// resetHellos restarts a follower, and for a while resets each of its connections that reaches the link's hello.
// Forwarded writes need a link, so the links must come back.
func resetHellos(c *cluster) string {
	follower := c.startThree()
	if follower == nil {
		return ""
	}
	c.Note("reset", "hellos of", follower)
	var heal rig.Heal
	for _, other := range c.others(follower) {
		heal = c.FilterBothWays(rig.ResetHello, []*member{follower}, []*member{other})
	}
	c.Note("kill", follower)
	follower.kill()()
	c.Await("a hello in each direction", c.EveryRuleHasMatched)
	c.Sleep(1500 * time.Millisecond)
	heal()
	return fmt.Sprintf("recovery %.1f s", c.awaitRecovery().Seconds())
}

// writeOverSlowLink forwards a write that takes 2.7 s to send. It must be sent once, and must not block later writes.
func writeOverSlowLink(c *cluster) (summary string) {
	const (
		writeBytes = 1_000_000
		// Headers, and acks for the entry that the leader sends back, but no second copy.
		bytesMax = writeBytes * 3 / 2
		// Responses to heartbeats, and probes.
		idleBytesPerSecond = 8_000
	)
	c.startThree(fmt.Sprint("TIMEOUT_MS=", rig.Patience.Milliseconds()))
	attempts := c.conclude(func() (string, bool) {
		leader, term := c.awaitLeader()
		if leader == nil {
			return "", false
		}
		follower := c.others(leader)[0]
		c.Note("slow-link", follower)
		began, heal := c.Now(), follower.limitUplink("3mbit")
		if !follower.appendPadded(1, writeBytes) {
			c.Fail("the large write at %v has failed", follower)
		}
		took := c.Now() - began
		for range 3 {
			c.Await("a small write after the large one", func() bool { return follower.append(1) })
			// Leaves time for a repetition to show.
			c.Sleep(time.Second)
		}
		sent := follower.uplinkBytes()
		heal()
		summary = fmt.Sprintf("1 MB written in %.1f s, %.2f MB sent", took.Seconds(), float64(sent)/1e6)
		if sent <= bytesMax+int((c.Now()-began).Seconds()*idleBytesPerSecond) {
			return "", false
		}
		// An election on a stalled machine is a valid reason to send the write again.
		_, termAfter := c.awaitLeader()
		return "the follower has sent much more than its write: " + summary, termAfter != term
	})
	return fmt.Sprint(summary, ", attempt ", attempts)
}

// disturbLiveLeader shows followers what they would see of a leader's crash. None may depose the leader, but the leader
// may transfer its leadership, because its link is broken.
func disturbLiveLeader(c *cluster) string {
	c.startThree()
	attempts := c.conclude(func() (string, bool) {
		stopWatching := c.watchStalls()
		leader, term := c.awaitLeader()
		if leader == nil {
			return "", false
		}
		transfersBefore := c.transfers
		// Nothing is written during a fault, so each follower's log could win an election.
		for _, follower := range c.others(leader) {
			c.resetConnectionsOf(follower)
			c.Note("reset", "connections and dials between", follower, leader)
			heal := c.FilterBothWays(rig.Reset, []*member{follower}, []*member{leader})
			c.Await("a reset in each direction", c.EveryRuleHasMatched)
			// Longer than any election timeout.
			c.Sleep(2200 * time.Millisecond)
			heal()
			c.awaitRecovery()
		}
		// As when a proxy in front of the leader restarts.
		c.resetConnectionsOf(leader)
		_, termAfter := c.awaitLeader()
		stalls := stopWatching()
		if c.Failed() || termAfter-term <= c.transfers-transfersBefore {
			return "", false
		}
		return fmt.Sprintf("the live leader %v was deposed, after stalls of %v", leader, stalls), stalls >= stallsMin
	})
	return fmt.Sprint("attempt ", attempts)
}

func (c *cluster) resetConnectionsOf(m *member) {
	c.Note("reset", "connections of", m)
	c.Await("`ss --kill` to reset a connection (CONFIG_INET_DIAG_DESTROY)", func() bool { return m.resetConnections() > 0 })
	c.Sleep(500 * time.Millisecond)
	c.awaitRecovery()
}

// lackRoomForSnapshots leaves no member room for a snapshot of its database, and then needs one for a follower and for
// backups. No member may stop.
func lackRoomForSnapshots(c *cluster) string {
	const logBytes = 32 << 10
	follower := c.startThree("DATABASE=1", "COPY=1", fmt.Sprint("LOG_BYTES=", logBytes))
	if follower == nil {
		return ""
	}
	c.Note("no-room", c.current())
	heal := injectAt(c.current(), (*member).crowd)
	c.Note("kill", follower)
	restart, others := follower.kill(), c.others(follower)
	// The leader keeps its log for a silent member for an election timeout.
	c.Sleep(1500 * time.Millisecond)
	for range 20 {
		c.Await("a write without the follower", func() bool { return others[0].appendPadded(1, logBytes) })
	}
	restart()
	c.Await("the follower's start", func() bool { return follower.ready })
	for _, m := range others {
		c.Await("the refusal of a backup", func() bool { return strings.HasPrefix(m.backUp().text, "Snapshot") })
		c.Sleep(500 * time.Millisecond)
		c.Await("a write without room for a snapshot", func() bool { return m.append(1) })
	}
	if follower.get(1) {
		c.Fail("%v has caught up without a snapshot", follower)
	}
	heal()
	recovery := c.awaitRecovery()
	c.Await("a backup", func() bool { return others[0].backUp().outcome == history.OK })
	return fmt.Sprintf("recovery %.1f s", recovery.Seconds())
}

// provokeStaleRead tests the judge, on servers with a deliberate bug. An isolated member repeats what it has read
// before, after the others have acknowledged newer writes. Each step waits for the one before, so no timing matters.
func provokeStaleRead(c *cluster) string {
	isolated := c.startThree("STALE_READS=1")
	if isolated == nil {
		return ""
	}
	list, register := 1, listCount+1
	c.staleKeys = []int{list, register}
	readBoth := func() bool { return isolated.get(list) && isolated.get(register) }
	c.Await("reads before the partition", readBoth)
	c.Note("partition", isolated)
	heal := c.FilterBothWays(rig.DropAll, []*member{isolated}, c.others(isolated))
	writer := c.others(isolated)[0]
	c.Await("writes at the majority", func() bool { return writer.append(list) && writer.put(register) })
	c.Await("stale reads", readBoth)
	heal()
	c.awaitRecovery()
	return fmt.Sprint("stale on purpose: keys ", c.staleKeys)
}
