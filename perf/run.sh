#!/bin/sh
# Builds raftring-perf and starts it. `perf/run.sh --help` lists its commands, and perf/README.md explains them.
set -eu

# The caller's directory stays the current one, because paths in its flags are relative to it.
root=$(dirname "$(dirname "$(readlink -f "$0")")")
# cargo runs in another directory, so the path must be absolute.
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
RAFTRING_PERF_COMMIT=$(git -C "$root" describe --always --dirty --exclude '*' 2>/dev/null) || :
export CARGO_TARGET_DIR RAFTRING_PERF_COMMIT
export RAFTRING_PERF_CHECKOUT="$root" RAFTRING_PERF_RESULTS="$root/perf/results"

# This is all that the overview needs. The program builds whatever else a command needs: see perf/src/launch.rs.
(
    cd "$root"
    cargo build --release --no-default-features --package raftring-perf --package raftring-perf-tcp \
        --bin raftring-perf --bin tcp-tokio --bin tcp-tuned
)
exec "$CARGO_TARGET_DIR/release/raftring-perf" "$@"
