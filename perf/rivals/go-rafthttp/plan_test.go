package main

import (
	"strings"
	"testing"
	"time"
)

func TestFlagsAreThoseOfRaftringPerf(t *testing.T) {
	line := "push --entry-size 4KiB --followers 3 --rate 1.5M --burst 1k --send owned --driver epoll --cores 0"
	plan, err := parsePlan(strings.Fields(line))
	if err != nil {
		t.Fatal(err)
	}
	if plan.entrySize != 4096 || plan.rate != 1_500_000 || plan.burst != 1000 {
		t.Errorf("%s: %+v", line, plan)
	}
	name := "push --followers 3 --entry-size 4096 --rate 1500000 --burst 1000 --send owned --driver epoll --cores 0"
	if plan.name() != name {
		t.Error(plan.name())
	}
	plan, err = parsePlan([]string{"push", "--cores", "0, 1", "--spin", "Never", "--host", "THREAD", "--duration", "2 s"})
	if err != nil {
		t.Fatal(err)
	}
	name = "push --followers 1 --entry-size 64 --host thread --spin 0"
	if plan.name() != name || plan.duration != 2*time.Second {
		t.Error(plan.name(), plan.duration)
	}
	if plan, err = parsePlan([]string{"push"}); err != nil || plan.window != 1024 || plan.entrySize != 64 {
		t.Errorf("defaults: %+v, %v", plan, err)
	}
}

func TestAFlagThatCannotBeHonouredIsRefused(t *testing.T) {
	if _, err := parsePlan(strings.Fields("push " + fixedFlags)); err != nil {
		t.Error(err)
	}
	for name, value := range map[string]string{
		"--spin": "50us", "--driver": "io_uring", "--host": "core", "--send": "lent", "--receive": "lent",
	} {
		_, err := parsePlan([]string{"push", name, value})
		if err == nil || !strings.Contains(err.Error(), "leave "+name+" out") {
			t.Errorf("%s %s: %v", name, value, err)
		}
	}
}

func TestQuantities(t *testing.T) {
	for text, want := range map[string]uint64{
		"4096": 4096, "+64": 64, "0": 0, "16k": 16 << 10, " 1 MiB ": 1 << 20, "1.5M": 3 << 19, "64kB": 64_000,
		"50MB/s": 50_000_000, "128 B": 128, "1_000_000": 1_000_000, "1.3KiB": 1331,
	} {
		if got, err := parseQuantity(text, sizeUnits); got != want || err != nil {
			t.Errorf("%q: %d, %v", text, got, err)
		}
	}
	for _, text := range strings.Split("|k|-1|64.5|1,5M|4KK|1.M|.5M|0.0001k|99999999T|1e6", "|") {
		if got, err := parseQuantity(text, sizeUnits); err == nil {
			t.Errorf("%q: %d", text, got)
		}
	}
	if got, err := parseQuantity("200k", countUnits); got != 200_000 || err != nil {
		t.Errorf("200k: %d, %v", got, err)
	}
	if _, err := parseQuantity("200kB", countUnits); err == nil {
		t.Error("bytes are no messages")
	}
}
