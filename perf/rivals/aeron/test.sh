#!/bin/sh
# Tests whole runs. `test.sh PROGRAM` takes the launcher that build.sh has written.
set -eu

program=${1:?give the path of the program}

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# The program puts its process ID into the name of its directory.
assert_no_files_of() {
    for directory in /dev/shm/raftring-perf-aeron-"$1"-*; do
        [ ! -e "$directory" ] || fail "$directory is left behind"
    done
}

# run <flags> <patterns...>: the RESULT line has a field that matches each pattern.
run() {
    flags=$1
    shift
    # shellcheck disable=SC2086 # The flags are several words.
    line=$("$program" load --cores all --warmup 0 --duration 200ms $flags) || fail "$flags"
    for pattern in "$@"; do
        echo "$line " | grep -Eq "^RESULT impl=aeron.* $pattern " || fail "$flags: no $pattern in: $line"
    done
}

# refused <flags> <words of the error>
refused() {
    # shellcheck disable=SC2086 # The flags are several words.
    error=$("$program" $1 2>&1) && fail "$1 is accepted"
    echo "$error" | grep -Fq -- "$2" || fail "$1: $error"
}

# A follower fails the run if it gets a proposal twice or out of order.
run "--followers 4 --rate max --entry-size 1KiB --window 64" followers=4 entry_size=1024 dropped=0 'proposals_per_s=[1-9][0-9]*'

# Each proposal that was due has one latency, however slow the machine is.
run "--followers 3 --rate=1k" rate=1000 samples=200

refused "push" "the only command is load"
refused "load --tls" "no --tls"
refused "load --leader raft-rs" "give synthetic"
refused "load --entry-size 64KiB" "give 0 to 65448"
refused "load --followers 511" "give 1 to 63"
refused "load --duration 4" "not a duration"

# A signal during the start leaves no files. Many followers make the start long.
"$program" load --cores all --followers 63 --duration 10min &
pid=$!
until ls -d /dev/shm/raftring-perf-aeron-"$pid"-*/leader >/dev/null 2>&1 || grep -q 'raftring-perf-aeron-.*deleted' "/proc/$pid/maps"; do
    kill -0 "$pid" || fail "it has exited before the signal"
    sleep 0.05
done
kill "$pid"
wait "$pid" && fail "it succeeds after a signal"
assert_no_files_of "$pid"
echo "aeron: ok"
