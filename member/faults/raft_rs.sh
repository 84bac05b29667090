#!/usr/bin/env bash
# Tests the server examples/raft_rs_on_tokio under faults. See "Fault tests" in docs/internals/testing.md.
#
#   raft_rs.sh ci                     what CI runs
#   raft_rs.sh -jobs 6 1..21          the seeds 1 to 20, six at a time
#   raft_rs.sh -optimized ...         as the first argument: an optimized server
#   raft_rs.sh -server PROGRAM ...    as the first arguments: test this build of the server, and build none
#
# The exit status is 0 if all runs pass, and 77 if this machine cannot run them.
set -euo pipefail

# shellcheck source=member/faults/prepare.sh
. "$(dirname "$(realpath "$0")")/prepare.sh"

server=$output/raft-rs-server

# build <directory of the profile> <cargo's arguments...>
build() {
    need protoc protobuf-compiler
    # `cargo build` would resolve other features, and so not reuse the build of the example's own tests.
    cargo test --no-run --quiet --locked --manifest-path "$here/../../examples/raft_rs_on_tokio/Cargo.toml" \
        --target-dir "$target" "${@:2}"
    cp --remove-destination "$target/$1/raft-rs-on-tokio" "$server"
}

if [[ ${1-} = -server && $# -gt 1 ]]; then
    server=$(realpath -e "$2")
    shift 2
elif [[ ${1-} = -optimized ]]; then
    build release --release
    shift
else
    build debug
fi
go build -C "$here/judge" -o "$output/raft-rs-judge" ./raftrs

if [[ $* = ci ]]; then
    test_judges
    set -- 32 51 69
fi
cd "$output"
exec ./raft-rs-judge -server "$server" "$@"
