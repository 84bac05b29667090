// The judge runs clusters of real servers under faults, and checks that they are linearizable and available.
// ../run.sh builds it, and starts it in the directory that has the server.
//
// Start reading at run.go. The packages rig and history have what this judge shares with that in raftrs/.
// The server is in ../src. ../disk.c injects disk faults by LD_PRELOAD, and member.go repeats its modes.
package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"judge/rig"
)

func main() {
	usage := "usage: run.sh ci\n       run.sh [-optimized] [OPTION]... (SEED | FIRST..END | CASE)...\ncases: " +
		strings.Join(slices.Sorted(maps.Keys(cases)), ", ")
	rig.Main(usage, expand, run)
}

// expand returns the names of the runs: cases that fit the flags, and single seeds.
func expand(arguments []string) (names []string, err error) {
	if *sharded && *spread {
		return nil, errors.New("a cluster has one layout: give -shards or -spread")
	}
	if *kills < 1 {
		return nil, errors.New("-kills must be at least 1")
	}
	for _, argument := range arguments {
		switch {
		case cases[argument] == nil:
			seeds, err := rig.Seeds([]string{argument})
			if err != nil {
				return nil, fmt.Errorf("%w, and no case", err)
			}
			names = append(names, seeds...)
		case *sharded && !slices.Contains(casesWithShards, argument):
			return nil, fmt.Errorf("%q does not run with -shards: give seeds, or one of %v", argument, casesWithShards)
		case *spread && !slices.Contains(spreadCases, argument):
			return nil, fmt.Errorf("%q does not run with -spread: give seeds, or one of %v", argument, spreadCases)
		default:
			names = append(names, argument)
		}
	}
	return names, nil
}
