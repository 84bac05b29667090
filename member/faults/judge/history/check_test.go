package history

import (
	"slices"
	"strings"
	"testing"
	"time"
)

const list, register = 1, 2

func isList(key int) bool { return key == list }

func appended(value, length int) Operation {
	return Operation{Kind: Append, Key: list, Value: value, Length: length, Outcome: OK}
}

func readList(last, length int) Operation {
	return Operation{Kind: Get, Key: list, Found: last, Length: length, Outcome: OK}
}

func put(value, found int) Operation {
	return Operation{Kind: Put, Key: register, Value: value, Found: found, Outcome: OK}
}

func set(value int) Operation {
	return Operation{Kind: Set, Key: register, Value: value, Outcome: OK}
}

func cas(value, expected, found int) Operation {
	return Operation{Kind: CAS, Key: register, Value: value, Expected: expected, Found: found, Outcome: OK}
}

func read(found int) Operation {
	return Operation{Kind: Get, Key: register, Found: found, Outcome: OK}
}

func (op Operation) with(outcome Outcome) Operation {
	op.Outcome, op.Found, op.Length = outcome, 0, 0
	return op
}

func (op Operation) inBurst() Operation {
	op.Burst = 1
	return op
}

// slow makes an operation overlap all later ones.
func (op Operation) slow() Operation {
	op.Returned = time.Minute
	return op
}

// inSequence lets each operation return before the next is called.
func inSequence(ops ...Operation) []Operation {
	for i := range ops {
		ops[i].Called = time.Duration(2 * i)
		ops[i].Returned = max(ops[i].Returned, ops[i].Called+1)
	}
	return ops
}

func finally(key int, values ...int) *Dump {
	return &Dump{Lists: map[int][]int{key: values}, Called: time.Hour, Returned: time.Hour + 1}
}

func TestVerdicts(t *testing.T) {
	const legal, illegal = "", "not linearizable"
	for _, test := range []struct {
		name    string
		history []Operation
		final   *Dump
		want    string
	}{
		{"register", inSequence(put(1, 0), cas(2, 1, 1), cas(3, 1, 2), read(2)), finally(register, 2), legal},
		{"stale read", inSequence(put(1, 0), put(2, 1), read(1)), nil, illegal},
		{"old value during a write", inSequence(put(1, 0).slow(), read(0), read(1)), nil, legal},
		{"old value after the new one", inSequence(put(1, 0).slow(), read(1), read(0)), nil, illegal},
		{"lost put", inSequence(put(1, 0), put(2, 1)), finally(register, 1), illegal},
		{"sets", inSequence(set(1), set(2), read(2)), nil, legal},
		{"lost set", inSequence(set(1), read(0)), nil, illegal},
		{"unknown set is applied late", inSequence(set(1).with(Unknown), set(2), read(2), read(1)), nil, legal},
		{"refused put is read", inSequence(put(1, 0).with(Refused), read(1)), nil, illegal},
		{"unknown put is applied late", inSequence(put(1, 0).with(Unknown), read(0), read(1)), nil, legal},
		{"unknown put is read early", inSequence(read(1), put(1, 0).with(Unknown)), nil, illegal},
		{"unknown put is seen only by an unknown cas",
			inSequence(put(1, 0).with(Unknown), cas(2, 1, 0).with(Unknown), read(2)), nil, legal},
		{"unknown cas ignores its condition", inSequence(put(1, 0), cas(2, 9, 0).with(Unknown), read(2)), nil, illegal},

		{"list", inSequence(readList(0, 0), appended(1, 1), appended(2, 0).with(AppliedBefore), readList(2, 2)),
			finally(list, 1, 2), legal},
		{"stale read of a list", inSequence(appended(1, 1), appended(2, 2), readList(1, 1)), finally(list, 1, 2), illegal},
		{"appends against real time", inSequence(appended(1, 2), appended(2, 1)), finally(list, 2, 1), illegal},
		{"lost last append", inSequence(appended(1, 1), appended(2, 2)), finally(list, 1), "has lost"},
		{"overwritten append", inSequence(appended(1, 1), appended(2, 1)), nil, "one was lost"},
		{"lost repeated append", inSequence(appended(1, 0).with(AppliedBefore)), finally(list), "is lost"},
		{"doubled append", inSequence(appended(1, 2)), finally(list, 1, 1), "doubled"},
		{"refused append is applied", inSequence(appended(1, 0).with(Refused)), finally(list, 1), "refused"},
		{"invented append", inSequence(appended(1, 1)), finally(list, 1, 7), "no client"},
		{"reordered burst",
			inSequence(appended(1, 2).inBurst().slow(), appended(2, 0).with(Unknown).inBurst(), appended(3, 1).inBurst()),
			finally(list, 3, 1), "overtaken"},
		{"gap without a final state", inSequence(appended(1, 0).with(Unknown), appended(2, 2), readList(2, 2)), nil, legal},
		{"stale read without a final state",
			inSequence(appended(1, 0).with(Unknown), appended(2, 2), readList(1, 1)), nil, illegal},
	} {
		v := Check(test.history, isList, test.final, time.Minute)
		got := strings.Join(v.Problems, "; ")
		if got == "" && len(v.IllegalKeys) > 0 {
			got = illegal
		}
		if !strings.Contains(got, test.want) || test.want == legal && got != legal {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestManyUnknownWritesDoNotHideAStaleRead(t *testing.T) {
	history := []Operation{put(1, 0)}
	for value := 2; value < 200; value++ {
		history = append(history, put(value, 0).with(Unknown))
	}
	v := Check(inSequence(append(history, read(0))...), isList, nil, time.Minute)
	if !slices.Equal(v.IllegalKeys, []int{register}) {
		t.Errorf("got %+v", v)
	}
}

func TestATimeoutIsNoPass(t *testing.T) {
	// Porcupine tries every subset of the overlapping reads before it can reject the last one.
	history := slices.Repeat([]Operation{read(0).slow()}, 64)
	for _, limit := range []time.Duration{0, 20 * time.Millisecond} {
		v := Check(inSequence(append(history, read(1).slow())...), isList, nil, limit)
		if len(v.Problems) != 1 || !strings.Contains(v.Problems[0], "timed out") {
			t.Errorf("limit %v: got %+v", limit, v)
		}
	}
}
