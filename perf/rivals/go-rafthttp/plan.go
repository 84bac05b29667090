package main

import (
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"
)

const (
	push = "push"
	rtt  = "rtt"

	// The batch rule of raftring-perf: see BATCH_MAX and RATED_BURSTS_MAX in src/plan.rs.
	batchMax       = 64
	ratedBurstsMax = 1 << 16

	windowDefault = 1024

	// The only values that rafthttp has for these flags. Their defaults are those of raftring-perf, so that
	// a load has the same name in both programs.
	fixedFlags = "--spin never --driver epoll --host thread --send owned --receive owned"
)

// plan is everything that is fixed before the first message is sent.
type plan struct {
	mode, host        string
	followers         int
	entrySize         int
	entriesPerMessage int
	window            int
	rate, burst       uint64 // rate 0: as fast as the window allows
	duration, warmup  time.Duration
	cores             []int
	spin              string
	driver            string
	send, receive     string
	json, hgrm        string
}

func parsePlan(args []string) (*plan, error) {
	if len(args) == 0 || (args[0] != push && args[0] != rtt) {
		return nil, errors.New("say what to measure: push or rtt, then its flags")
	}
	p := &plan{mode: args[0]}
	flags := flag.NewFlagSet(p.mode, flag.ContinueOnError)
	quantityVar(flags, &p.followers, "followers", 1, countUnits, "followers of the one leader")
	quantityVar(flags, &p.entrySize, "entry-size", 64, sizeUnits, "bytes of data in one entry")
	quantityVar(flags, &p.entriesPerMessage, "entries-per-message", 1, countUnits, "entries in one MsgApp")
	durationVar(flags, &p.duration, "duration", 4*time.Second, "how long is measured")
	durationVar(flags, &p.warmup, "warmup", time.Second, "how long the load runs before")
	flags.StringVar(&p.json, "json", "", "write the report here as JSON; - is standard output")
	flags.StringVar(&p.hgrm, "hgrm", "", "write the histogram into this directory")
	cores := flags.String("cores", defaultCores(), "the cores to run on")
	flags.StringVar(&p.host, "host", "core", "only thread: Go cannot run the load on an I/O thread")
	flags.StringVar(&p.spin, "spin", "adaptive", "only never: rafthttp does not poll")
	flags.StringVar(&p.driver, "driver", "auto", "only epoll or auto: Go has no io_uring")
	p.window, p.send, p.receive, p.burst = windowDefault, "lent", "lent", 1
	if p.mode == push {
		quantityVar(flags, &p.window, "window", windowDefault, countUnits,
			"messages in flight to one follower, not yet processed")
		flags.StringVar(&p.send, "send", p.send, "only owned: rafthttp always takes owned messages")
		flags.StringVar(&p.receive, "receive", p.receive, "only owned: rafthttp always delivers owned messages")
		quantityVar(flags, &p.rate, "rate", 0, countUnits, "messages per second offered to each follower")
		quantityVar(flags, &p.burst, "burst", 1, countUnits, "messages in one burst of the rate")
	}
	if err := flags.Parse(args[1:]); err != nil {
		return nil, err
	}
	for _, core := range strings.Split(*cores, ",") {
		number, err := strconv.Atoi(strings.TrimSpace(core))
		if err != nil {
			return nil, fmt.Errorf("--cores %q is no list of cores: write one such as 0,1", *cores)
		}
		p.cores = append(p.cores, number)
	}
	p.host, p.driver, p.receive = strings.ToLower(p.host), strings.ToLower(p.driver), strings.ToLower(p.receive)
	p.send, p.spin = strings.ToLower(p.send), spinName(p.spin)
	return p, p.check(flags)
}

// spinName writes --spin as the names of raftring-perf's loads have it.
func spinName(spin string) string {
	spin = strings.ToLower(strings.TrimSpace(spin))
	if spin == "never" {
		return "0"
	}
	if _, err := strconv.ParseUint(spin, 10, 32); err == nil {
		spin += "us"
	}
	spun, err := parseDuration(spin)
	switch {
	case err != nil:
		return spin
	case spun == 0:
		return "0"
	}
	return fmt.Sprintf("%dus", spun.Microseconds())
}

func (p *plan) check(flags *flag.FlagSet) error {
	isSet := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { isSet[f.Name] = true })
	switch {
	case flags.NArg() > 0:
		return fmt.Errorf("%q is no flag: flags begin with --", flags.Arg(0))
	case p.followers < 1:
		return errors.New("--followers must be at least 1: there is nobody to send to")
	case p.entrySize < 0 || p.entriesPerMessage < 1 || p.window < 1:
		return errors.New("--entry-size must not be negative, --entries-per-message and --window at least 1")
	case p.duration <= 0 || p.warmup < 0:
		return errors.New("--duration must be longer than 0, --warmup not negative")
	case isSet["rate"] && (p.rate < 1 || p.burst < 1):
		return errors.New("--rate and --burst must be at least 1")
	case isSet["burst"] && !isSet["rate"]:
		return errors.New("--burst belongs to --rate: give both")
	case isSet["rate"] && isSet["window"]:
		return errors.New("--rate and --window exclude each other: give one")
	}
	for _, fixed := range []struct {
		name       string
		isHonoured bool
	}{
		{"spin", p.spin == "0"},
		{"driver", p.driver == "epoll" || p.driver == "auto"},
		{"host", p.host == "thread"},
		{"send", p.send == "owned"},
		{"receive", p.receive == "owned"},
	} {
		if isSet[fixed.name] && !fixed.isHonoured {
			return fmt.Errorf("rafthttp always uses %s: leave --%s out", fixedFlags, fixed.name)
		}
	}
	return nil
}

// batch is the number of messages for one follower that travel in one Send and share one stamp.
func (p *plan) batch() uint64 {
	switch {
	case p.mode == rtt:
		return 1
	case p.rate > 0:
		return p.burst
	default:
		return uint64(max(1, min(batchMax, p.window/2)))
	}
}

func (p *plan) inFlightMax() uint64 {
	switch {
	case p.mode == rtt:
		return 1
	case p.rate > 0:
		return p.burst * ratedBurstsMax
	default:
		return uint64(p.window)
	}
}

// name is the load with its flags, as Report::name_load has it, so that runs of both programs are
// found together.
func (p *plan) name() string {
	name := fmt.Sprintf("%s --followers %d --entry-size %d", p.mode, p.followers, p.entrySize)
	for _, flag := range []struct {
		name            string
		value, standard any
	}{
		{"entries-per-message", p.entriesPerMessage, 1},
		{"host", p.host, "core"},
		{"window", p.window, windowDefault},
		{"rate", p.rate, uint64(0)},
		{"burst", p.burst, uint64(1)},
		{"send", p.send, "lent"},
		{"receive", p.receive, "lent"},
		{"spin", p.spin, "adaptive"},
		{"driver", p.driver, "auto"},
		{"cores", p.joinCores(","), "0,1"},
	} {
		if flag.value != flag.standard {
			name += fmt.Sprintf(" --%s %v", flag.name, flag.value)
		}
	}
	return name
}

func (p *plan) joinCores(separator string) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(p.cores), "[]"), " ", separator)
}

// label names the files, as Plan::label does.
func (p *plan) label() string {
	label := fmt.Sprintf("%s-%s-f%d-e%dx%d-spin-%s", p.mode, p.host, p.followers, p.entrySize,
		p.entriesPerMessage, p.spin)
	if p.rate > 0 {
		label += fmt.Sprintf("-r%db%d", p.rate, p.burst)
	}
	if p.window != windowDefault {
		label += fmt.Sprintf("-w%d", p.window)
	}
	if cores := p.joinCores("."); cores != "0.1" {
		label += "-c" + cores
	}
	return label
}
