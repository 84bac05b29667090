#!/usr/bin/env bash
# Runs the tests. On Debian missing tools are installed if permissions allow it.
#
#   tests/run.sh           what every change must pass: format, lints, and the tests of every crate
#   tests/run.sh --long    what CI runs after that: tests marked `ignore`, more seeds, examples, rolling upgrades from earlier
#                          releases, and short tests without io_uring, over TLS, without links, with etcd 3.7. It compiles all
#                          other code, builds each published crate from its package and with the oldest supported Rust, and
#                          checks dependencies and scripts
#   tests/run.sh --all     both, a run of the loom models, and every combination: all tests and a short benchmark without io_uring, all
#                          tests of transports over TLS, the newest etcd 3.5 and 3.6 and upgrades between them, the simulator
#                          with 10,000 seeds, and the advisories of dependencies
#   tests/run.sh STEP...   only these steps, such as `member` or `fuzz`: the functions `step_*` in tests/steps/
#
#   RAFTRING_FUZZ=1 tests/run.sh --long            also runs each fuzz target for 60 s
#     RAFTRING_FUZZ_SECONDS=600                      ... or for 600 s
#   RAFTRING_SOAK_SECONDS=600 tests/run.sh --long  runs the soak test for 600 s instead of 20 s
#   RAFTRING_REQUIRE_ETCD=1 tests/run.sh           fails instead of skipping the tests against etcd; tests/common/skip.rs
#                                                  lists the other needs
#   RAFTRING_REQUIRE_ALL=1 tests/run.sh            fails instead of skipping any step or test, as CI does
#
# Skipped steps and tests are listed at the end. The last line sums up all tests; the exit status is 0 if every step passed.
set -uo pipefail

cd "$(dirname "$0")/.."
all=0
[ "${1-}" != --all ] || all=1
for file in tests/steps/*.sh; do
    . "$file"
done

short_steps() {
    run format tests member
}

long_steps() {
    run examples simulations member_simulator build_release build_first_release
    [ "$all" = 0 ] || run exhaustive
    in_background features member_features rustdoc models fuzz_targets packages go build_etcd rust_version dependencies scripts
    run long_tests long_member variants
    finish_background
    run member_load deployment faults etcd
    [ "${RAFTRING_FUZZ:-0}" != 1 ] || run fuzz
}

run() {
    local name
    for name; do
        "step_$name"
    done
}

# step <what> <command...>: runs the command, logs its output for the summary, and continues after a failure.
step() {
    local what=$1 began=$SECONDS
    shift
    echo
    echo "== $what: $*"
    if "$@" 2>&1 | tee -a "$logs/output"; then
        echo "-- $what: passed in $((SECONDS - began)) s"
    else
        echo "-- $what: FAILED after $((SECONDS - began)) s"
        echo "FAILED: $what" >>"$logs/failed"
        return 1
    fi
}

# Reports a skipped step as tests/common/skip.rs reports a test.
skip() {
    if [ "${RAFTRING_REQUIRE_ALL-}" = 1 ]; then
        echo "FAILED: RAFTRING_REQUIRE_ALL is set, but this would be skipped: $1" | tee -a "$logs/failed" >&2
        return 1
    fi
    echo "SKIPPED: $1" | tee -a "$logs/output" >&2
}

# in_background <steps...>: runs steps that compile at the lowest priority, beside tests that mostly wait.
in_background() {
    (
        renice -n 19 -p "$BASHPID" >/dev/null
        logs=$logs/background
        run "$@"
    ) >"$logs/background/printed" 2>&1 &
    background=$!
}

finish_background() {
    wait "$background"
    cat "$logs/background/printed"
}

# with <variable=value...> <command...>
with() (
    while [[ $1 = *=* ]]; do
        export "${1?}"
        shift
    done
    "$@"
)

# without_warnings <cargo command...>: cargo repeats the warnings of what it has built before.
without_warnings() {
    local output status=0
    output=$(mktemp -p "$logs")
    "$@" 2>&1 | tee "$output" || status=1
    ! grep -q '^warning: .* generated [0-9]* warning' "$output" || status=1
    return $status
}

has_raft_rs() {
    command -v protoc >/dev/null
}

summarize() {
    local output=("$logs"/{,background/}output) failed=("$logs"/{,background/}failed)
    echo
    [ ! -x "$target/debug/raftring-perf" ] || "$target/debug/raftring-perf" driver
    sed -n 's/^SKIPPED: /skipped: /p' "${output[@]}" | sort -u
    cat "${failed[@]}"
    awk '/^test result: / { passed += $4; failed += $6 } END { printf "%d passed, %d failed\n", passed, failed }' "${output[@]}"
    [ -z "$(cat "${failed[@]}")" ]
}

for argument; do
    if [[ $* != --long && $* != --all ]] && ! declare -F "step_$argument" >/dev/null; then
        echo "run.sh: unknown argument $argument: give nothing, --long, --all, or some of these steps:" >&2
        compgen -A function step_ | sed 's/^step_//' | xargs >&2
        exit 1
    fi
done
if ! command -v cargo >/dev/null; then
    echo "run.sh: no cargo here: install Rust 1.88 or newer, see https://rustup.rs" >&2
    exit 1
fi
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
mkdir "$logs/background"
touch "$logs"/{,background/}{output,failed}
host=$(rustc -vV | sed -n 's/^host: //p')
# All workspaces share it, so that a dependency with the same features is built once.
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR=$target
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
# A first build is a fifth quicker without it.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
export CARGO_NET_RETRY=${CARGO_NET_RETRY:-10}
# Random cases are the same in every run; another seed tries others.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

install_test_tools
case ${1-} in --long | --all | long_tests) install_promtool ;; esac
# All packages of the root workspace with all features, and the workspace of raftring-member.
everything=(--workspace --all-features)
member=(--manifest-path member/Cargo.toml --locked)
# Examples that exit without input.
examples=(two_members three_nodes many_groups three_members)
if ! need protoc protobuf-compiler; then
    skip "what needs raft-rs with prost, such as raft_server: no protoc (Debian: apt-get install protobuf-compiler)"
    everything=(--workspace --exclude raft_group --exclude raft_server --features "io test-support prometheus tracing")
    examples=(two_members three_members)
fi
# clippy is the compiler of the workspaces' packages. `cargo clippy` would compile them and all dependencies once more.
if component clippy clippy; then
    RUSTC_WORKSPACE_WRAPPER=$(command -v clippy-driver)
    export RUSTC_WORKSPACE_WRAPPER
fi

case ${1-} in
"") short_steps ;;
--long) long_steps ;;
--all)
    short_steps
    long_steps
    ;;
*) run "$@" ;;
esac
summarize
