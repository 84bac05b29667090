// The network: a namespace for each member, with the run's own namespace as the router between them.
// Clients run on the router, so faults of forwarded packets do not affect them.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

const (
	// A member's first peer port. Each move takes the next one.
	peerPort   = 2380
	clientPort = 2379
)

// Rules of nftables for the packets from one member to another.
const (
	reset      = "meta l4proto tcp reject with tcp reset"
	dropAll    = "drop"
	dropDials  = "tcp dport 2380-2999 drop"
	dropLarge  = "meta length > 400 drop"
	dropSome   = "numgen random mod 10 < 3 drop"
	resetSome  = "numgen random mod 10 < 2 " + reset
	resetData  = "tcp flags & psh != 0 " + reset
	resetOpen  = "tcp flags & syn == 0 " + reset                     // like reset, but no dial is refused
	resetHello = "meta l4proto tcp @th,256,40 0x1800000000 " + reset // after 32 bytes of TCP: a frame of size 24 and type 0
)

// Chains of nftables. A heal removes the rules of one chain.
const (
	mainChain = "forward"
	cutsChain = "cuts"
)

var (
	packetCounter = regexp.MustCompile(`counter packets (\d+)`)
	byteCounter   = regexp.MustCompile(`Sent (\d+) bytes`)
)

func (m *member) ip() string            { return fmt.Sprintf("10.77.%d.2", m.number) }
func (m *member) clientAddress() string { return fmt.Sprintf("%s:%d", m.ip(), clientPort) }

func (c *cluster) createNetwork() {
	must(os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0))
	execute(exec.Command("nft", "-f", "-"),
		"add table faults",
		"add chain faults "+mainChain+" { type filter hook forward priority 0; }",
		"add chain faults "+cutsChain+" { type filter hook forward priority 1; }")
	execute(exec.Command("ip", "link", "set", "lo", "up"))
	for _, m := range c.members {
		router := fmt.Sprintf("10.77.%d.1", m.number)
		execute(exec.Command("ip", "-batch", "-"),
			fmt.Sprintf("netns add %v", m),
			fmt.Sprintf("link add to-%v up type veth peer name uplink netns %v", m, m),
			fmt.Sprintf("address add %s/24 dev to-%v", router, m))
		execute(m.command("ip", "-batch", "-"),
			"link set lo up",
			"link set uplink up",
			fmt.Sprintf("address add %s/24 dev uplink", m.ip()),
			"route add 10.77.0.0/16 via "+router)
	}
}

// filter applies a rule to the packets from some members to others. Its heal removes all rules of the main chain.
func (c *cluster) filter(rule string, from, to []*member) heal {
	return c.filterIn(mainChain, rule, from, to)
}

func (c *cluster) filterIn(chain, rule string, from, to []*member) heal {
	// The counter goes between the conditions and the verdict.
	verdict := max(strings.LastIndex(rule, "drop"), strings.LastIndex(rule, "reject"))
	c.nft(fmt.Sprintf("add rule faults %s ip saddr %s ip daddr %s %s counter %s",
		chain, addressSet(from), addressSet(to), rule[:verdict], rule[verdict:]))
	return func() { c.nft("flush chain faults " + chain) }
}

func (c *cluster) filterBothWays(rule string, these, those []*member) heal {
	c.filter(rule, these, those)
	return c.filter(rule, those, these)
}

// everyRuleHasMatched shows that a fault was really injected.
func (c *cluster) everyRuleHasMatched() bool {
	counters := packetCounter.FindAllStringSubmatch(c.nft("list chain faults "+mainChain), -1)
	for _, counter := range counters {
		if counter[1] == "0" {
			return false
		}
	}
	return len(counters) > 0
}

func (c *cluster) nft(command string) (output string) {
	c.unlocked(func() { output = execute(exec.Command("nft", "-f", "-"), command) })
	return output
}

func addressSet(members []*member) string {
	var addresses []string
	for _, m := range members {
		addresses = append(addresses, m.ip())
	}
	return "{ " + strings.Join(addresses, ", ") + " }"
}

// resetConnections resets the member's connections to its peers, and returns their number. New dials succeed.
func (m *member) resetConnections() int {
	ports := fmt.Sprintf("( sport = :%d or dport = :%d )", m.port, m.port)
	output := execute(m.command("ss", "--kill", "--tcp", "--numeric", "state", "established", ports))
	return strings.Count(output, m.ip()+":")
}

// limitUplink limits the rate at which the member sends.
func (m *member) limitUplink(rate string) heal {
	execute(m.command("tc", "qdisc", "add", "dev", "uplink", "root", "tbf", "rate", rate, "burst", "16k", "latency", "50ms"))
	return func() { execute(m.command("tc", "qdisc", "delete", "dev", "uplink", "root")) }
}

// uplinkBytes returns what the member has sent since limitUplink, with the headers of packets.
func (m *member) uplinkBytes() int {
	statistics := execute(m.command("tc", "-statistics", "qdisc", "show", "dev", "uplink"))
	bytes, err := strconv.Atoi(byteCounter.FindStringSubmatch(statistics)[1])
	must(err)
	return bytes
}

func execute(command *exec.Cmd, input ...string) string {
	command.Stdin = strings.NewReader(strings.Join(input, "\n") + "\n")
	output, err := command.CombinedOutput()
	if err != nil {
		panic(fmt.Sprintf("%v %q: %v\n%s", command, input, err, output))
	}
	return string(output)
}
