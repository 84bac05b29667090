// Random choices.

package rig

import (
	"math/rand/v2"
	"time"
)

// NewRandom returns the same numbers for a seed on every machine.
func NewRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// Pick takes the IntN of a source of random numbers.
func Pick[T any](random func(int) int, choices ...T) T { return choices[random(len(choices))] }

// Between excludes the longest duration.
func Between(random *rand.Rand, shortest, longest time.Duration) time.Duration {
	return shortest + time.Duration(random.Int64N(int64(longest-shortest)))
}
