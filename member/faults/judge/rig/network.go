// The network: a namespace for each member, with the run's own namespace as the router between them.
// Clients run on the router, so faults of forwarded packets do not affect them.

package rig

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
)

const (
	// The port at which a member listens for its peers. One that moves takes the next port.
	PeerPort   = 2380
	ClientPort = 2379
)

// Rules of nftables for the packets from one member to another.
const (
	Reset      = "meta l4proto tcp reject with tcp reset"
	DropAll    = "drop"
	DropDials  = "tcp dport 2380-2999 drop"
	DropLarge  = "meta length > 400 drop"
	DropSome   = "numgen random mod 10 < 3 drop"
	ResetSome  = "numgen random mod 10 < 2 " + Reset
	ResetData  = "tcp flags & psh != 0 " + Reset
	ResetOpen  = "tcp flags & syn == 0 " + Reset                     // like Reset, but no dial is refused
	ResetHello = "meta l4proto tcp @th,256,40 0x1800000000 " + Reset // after 32 bytes of TCP: a frame of size 24 and type 0
)

// Chains of nftables. A heal removes the rules of one chain.
const (
	mainChain = "forward"
	CutsChain = "cuts"
)

var packetCounter = regexp.MustCompile(`counter packets (\d+)`)

// An Endpoint is a host, or anything that embeds one.
type Endpoint interface{ IP() string }

// createNetwork connects the hosts to the router.
func createNetwork(hosts []*Host) {
	Must(os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0))
	Execute(exec.Command("nft", "-f", "-"),
		"add table faults",
		"add chain faults "+mainChain+" { type filter hook forward priority 0; }",
		"add chain faults "+CutsChain+" { type filter hook forward priority 1; }")
	Execute(exec.Command("ip", "link", "set", "lo", "up"))
	for _, h := range hosts {
		router := fmt.Sprintf("10.77.%d.1", h.Number)
		Execute(exec.Command("ip", "-batch", "-"),
			fmt.Sprintf("netns add %v", h),
			fmt.Sprintf("link add to-%v up type veth peer name uplink netns %v", h, h),
			fmt.Sprintf("address add %s/24 dev to-%v", router, h))
		Execute(h.Command("ip", "-batch", "-"),
			"link set lo up",
			"link set uplink up",
			fmt.Sprintf("address add %s/24 dev uplink", h.IP()),
			"route add 10.77.0.0/16 via "+router)
	}
}

// Filter applies a rule to the packets from some members to others. Its heal removes all rules of the main chain.
func (r *Run) Filter[E Endpoint](rule string, from, to []E) Heal {
	return r.FilterIn(mainChain, rule, from, to)
}

// FilterIn is Filter in any chain.
func (r *Run) FilterIn[E Endpoint](chain, rule string, from, to []E) Heal {
	// The counter goes between the conditions and the verdict.
	verdict := max(strings.LastIndex(rule, "drop"), strings.LastIndex(rule, "reject"))
	r.nft(fmt.Sprintf("add rule faults %s ip saddr %s ip daddr %s %s counter %s",
		chain, addressSet(from), addressSet(to), rule[:verdict], rule[verdict:]))
	return func() { r.nft("flush chain faults " + chain) }
}

func (r *Run) FilterBothWays[E Endpoint](rule string, these, those []E) Heal {
	r.Filter(rule, these, those)
	return r.Filter(rule, those, these)
}

// EveryRuleHasMatched shows that a fault was really injected.
func (r *Run) EveryRuleHasMatched() bool {
	counters := packetCounter.FindAllStringSubmatch(r.nft("list chain faults "+mainChain), -1)
	for _, counter := range counters {
		if counter[1] == "0" {
			return false
		}
	}
	return len(counters) > 0
}

func (r *Run) nft(command string) (output string) {
	r.Unlocked(func() { output = Execute(exec.Command("nft", "-f", "-"), command) })
	return output
}

func addressSet[E Endpoint](endpoints []E) string {
	var addresses []string
	for _, endpoint := range endpoints {
		addresses = append(addresses, endpoint.IP())
	}
	return "{ " + strings.Join(addresses, ", ") + " }"
}

// Execute runs a command that must succeed, and returns its output.
func Execute(command *exec.Cmd, input ...string) string {
	command.Stdin = strings.NewReader(strings.Join(input, "\n") + "\n")
	output, err := command.CombinedOutput()
	if err != nil {
		panic(fmt.Sprintf("%v %q: %v\n%s", command, input, err, output))
	}
	return string(output)
}
