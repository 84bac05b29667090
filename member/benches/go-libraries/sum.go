package main

import (
	"encoding/binary"
	"io"
	"log"
	"sync/atomic"
)

const (
	// The default of raftring-member's log_bytes. Both libraries count entries instead, so the program requests the snapshots.
	snapshotBytes = 64 << 20
	// One of so many parts of the log stays for a slow follower.
	keptParts = 4
)

// sum is the replicated state: the number of bytes written.
type sum struct {
	bytes, snapshots atomic.Uint64
	// The bytes between two snapshots.
	interval uint64
	// Receives the number of entries to keep when a snapshot is due.
	due chan uint64
}

func newSum(interval uint64) *sum { return &sum{interval: interval, due: make(chan uint64, 1)} }

func (s *sum) add(data []byte) uint64 {
	size := uint64(len(data))
	after := s.bytes.Add(size)
	if after%s.interval < size {
		select {
		case s.due <- s.interval / keptParts / size:
		default:
		}
	}
	return after
}

func (s *sum) compactWhenDue(of system) {
	for keep := range s.due {
		// A follower that is installing the leader's snapshot may refuse.
		if err := of.compact(keep); err != nil {
			log.Print("no snapshot: ", err)
		} else {
			s.snapshots.Add(1)
		}
	}
}

func (s *sum) restore(from io.Reader) error {
	var bytes uint64
	err := binary.Read(from, binary.LittleEndian, &bytes)
	s.bytes.Store(bytes)
	return err
}

// frozen is the state at the time of a snapshot.
type frozen uint64

func (f frozen) write(to io.Writer) error { return binary.Write(to, binary.LittleEndian, uint64(f)) }
