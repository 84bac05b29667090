#!/usr/bin/env bash
# Tests raftring-member with real processes under faults. See "Fault tests" in docs/internals/testing.md.
#
#   run.sh ci                    what CI runs
#   run.sh all                   the same with three more seeds
#   run.sh -jobs 6 1..101        the seeds 1 to 100, six at a time
#   run.sh 17 hello failover     any seeds and cases
#   run.sh -shards 1..21         the seeds 1 to 20, with shards
#   run.sh -spread 1..21         the same with spread shards
#   run.sh -optimized ...        as the first argument: an optimized server, with debug assertions
#
# The exit status is 0 if all runs pass, and 77 if this machine cannot run them.
set -euo pipefail

# shellcheck source=member/faults/prepare.sh
. "$(dirname "$(realpath "$0")")/prepare.sh"
need tc iproute2
need ss iproute2
cc -std=c23 -E - </dev/null >/dev/null 2>&1 || missing "a compiler for C23, such as GCC 16"
unshare --net tc qdisc add dev lo root tbf rate 1mbit burst 16k limit 16k 2>/dev/null || missing "a kernel with tbf"

build() {
    cargo build --quiet --locked --manifest-path "$here/../../Cargo.toml" --target-dir "$target" \
        --bin raftring-faults-server "$@"
}

if [ "${1-}" = -optimized ]; then
    shift
    build --package raftring-faults-server --profile optimized
    built=$target/optimized
else
    # With an example selected, cargo resolves features as `cargo test` does, and reuses what that has built.
    build --example without_io_uring
    built=$target/debug
fi
cp --remove-destination "$built/raftring-faults-server" "$output/server"
cc -std=c23 -O -Wall -shared -fPIC -o "$output/disk.so" "$here/disk.c"
go build -C "$here/judge" -o "$output/judge" .

if [[ $* = ci || $* = all ]]; then
    test_judges
    # With `all`, the seeds of each kind of member have every family of faults and every operation between them.
    shards=(1 9 12) spread=(296 880)
    [ "$*" = all ] || shards=(9) spread=(296)
    (cd "$output" && ./judge -jobs 1 -shards "${shards[@]}" stale-read)
    (cd "$output" && ./judge -jobs 2 -spread "${spread[@]}" zone majority-cut-off majority-killed dead-member)
    set -- 3 6 9 24 hello slow-link live-leader no-room stale-read
fi
cd "$output"
exec ./judge "$@"
