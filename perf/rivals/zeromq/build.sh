#!/bin/sh
# Builds the ZeroMQ baseline. `build.sh PROGRAM` takes its path in cargo's target directory, which also names the profile.
set -eu

directory=$(dirname "$(realpath -m "${1:?give the path of the program, such as target/release/zeromq}")")
profile=$(basename "$directory")
[ "$profile" != debug ] || profile=dev

if ! echo 'int main(void) {}' | cc -x c - -lzmq -o /dev/null 2>/dev/null; then
    echo "zeromq needs libzmq, but the linker does not find it (Debian: apt-get install libzmq3-dev)" >&2
    exit 1
fi

# cargo reads .cargo/config.toml only here. With the packages of perf/run.sh it selects the same features, and reuses that build.
cd "$(dirname "$(readlink -f "$0")")"
cargo build --profile "$profile" --target-dir "$(dirname "$directory")" \
    --package raftring-perf --package raftring-perf-tcp --package raftring-perf-zeromq \
    --no-default-features --features raftring-perf-zeromq/libzmq --bin zeromq
