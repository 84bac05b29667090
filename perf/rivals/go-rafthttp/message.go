package main

import "go.etcd.io/raft/v3/raftpb"

// The messages of src/message.rs.
const (
	term      = 7
	indexBase = 10_000_000
)

// memberID is the id of the leader (0) or of a follower (1..): splitmix64.
func memberID(member int) uint64 {
	z := (uint64(member) + 1) * 0x9e3779b97f4a7c15
	z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9
	z = (z ^ (z >> 27)) * 0x94d049bb133111eb
	return z ^ (z >> 31)
}

// messages makes the messages of one plan and reads their numbers back.
type messages struct {
	payload []byte
	entries uint64
}

func newMessages(p *plan) messages {
	payload := make([]byte, p.entrySize)
	for i := range payload {
		payload[i] = byte(i)*31 + 7
	}
	return messages{payload: payload, entries: uint64(p.entriesPerMessage)}
}

// The fields of raftpb's types are pointers. All messages share the values that never change.
var (
	msgApp     = raftpb.MsgApp.Enum()
	msgAppResp = raftpb.MsgAppResp.Enum()
	leaderTerm = new(uint64(term))
	leaderID   = new(memberID(0))
)

// indexed keeps a message or an entry beside the index that it points to, so that one allocation has both.
type indexed[T any] struct {
	value T
	index uint64
}

// appendBatch appends messages first up to next to the follower. They share their
// allocations: raft's entries are slices of one log, too.
func (m *messages) appendBatch(batch []*raftpb.Message, follower int, first, next uint64) []*raftpb.Message {
	log := make([]indexed[raftpb.Entry], (next-first)*m.entries)
	entries := make([]*raftpb.Entry, len(log))
	index := indexBase + first*m.entries
	for i := range log {
		entry := &log[i]
		entry.index = index + uint64(i) + 1
		entry.value = raftpb.Entry{Term: leaderTerm, Index: &entry.index, Data: m.payload}
		entries[i] = &entry.value
	}
	to := new(memberID(follower + 1))
	appends := make([]indexed[raftpb.Message], next-first)
	for i := range appends {
		at := uint64(i) * m.entries
		message := makeHead(&appends[i], to, index+at)
		message.Entries = entries[at : at+m.entries : at+m.entries]
		batch = append(batch, message)
	}
	return batch
}

// makeHead makes a MsgApp without entries in this place.
func makeHead(place *indexed[raftpb.Message], to *uint64, index uint64) *raftpb.Message {
	place.index = index
	place.value = raftpb.Message{
		Type: msgApp, To: to, From: leaderID,
		Term: leaderTerm, LogTerm: leaderTerm, Index: &place.index, Commit: &place.index,
	}
	return &place.value
}

// hello is a MsgApp with index 0.
func hello(follower int) *raftpb.Message {
	return makeHead(new(indexed[raftpb.Message]), new(memberID(follower+1)), 0)
}

func answer(m *raftpb.Message) *raftpb.Message {
	place := &indexed[raftpb.Message]{index: m.GetIndex() + uint64(len(m.Entries))}
	place.value = raftpb.Message{Type: msgAppResp, To: m.From, From: m.To, Term: m.Term, Index: &place.index}
	return &place.value
}

// number of a MsgApp of the load; false for a hello and for anything else.
func (m *messages) number(message *raftpb.Message) (uint64, bool) {
	if message.GetType() != raftpb.MsgApp || message.GetIndex() < indexBase {
		return 0, false
	}
	return (message.GetIndex() - indexBase) / m.entries, true
}
