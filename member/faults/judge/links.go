// Faults of one member's connections and of its uplink.

package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"judge/rig"
)

var byteCounter = regexp.MustCompile(`Sent (\d+) bytes`)

// resetConnections resets the member's connections to its peers, and returns their number. New dials succeed.
func (m *member) resetConnections() int {
	ports := fmt.Sprintf("( sport = :%d or dport = :%d )", m.port, m.port)
	output := rig.Execute(m.Command("ss", "--kill", "--tcp", "--numeric", "state", "established", ports))
	return strings.Count(output, m.IP()+":")
}

// limitUplink limits the rate at which the member sends.
func (m *member) limitUplink(rate string) rig.Heal {
	rig.Execute(m.Command("tc", "qdisc", "add", "dev", "uplink", "root", "tbf", "rate", rate, "burst", "16k", "latency", "50ms"))
	return func() { rig.Execute(m.Command("tc", "qdisc", "delete", "dev", "uplink", "root")) }
}

// uplinkBytes returns what the member has sent since limitUplink, with the headers of packets.
func (m *member) uplinkBytes() int {
	statistics := rig.Execute(m.Command("tc", "-statistics", "qdisc", "show", "dev", "uplink"))
	bytes, err := strconv.Atoi(byteCounter.FindStringSubmatch(statistics)[1])
	rig.Must(err)
	return bytes
}
