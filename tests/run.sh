#!/usr/bin/env bash
# Runs the tests. On Debian missing tools are installed if permissions allow it.
#
#   tests/run.sh           what every change must pass: format, lints, and tests of every part
#   tests/run.sh --long    what CI runs after that: examples, builds with fewer features, more seeds, tests marked `ignore`,
#                          raftring-member, and short ones without io_uring, over TLS, without links, with etcd 3.7
#   tests/run.sh --all     both, rustdoc, models of threads, and every combination: all tests and a short benchmark without
#                          io_uring, all tests of transports over TLS, rolling upgrades from the first release, the newest
#                          etcd 3.5 and 3.6 (needs Go), and the simulator with 10,000 seeds
#
#   RAFTRING_FUZZ=1 tests/run.sh --long            also runs each fuzz target for 60 s
#     RAFTRING_FUZZ_SECONDS=600                      ... or for 600 s
#   RAFTRING_SOAK_SECONDS=600 tests/run.sh --long  runs the soak test for 600 s instead of 20 s
#   RAFTRING_REQUIRE_ETCD=1 tests/run.sh           fails if the tests against etcd cannot run
#
# Skipped steps are listed at the end. The last line sums up all tests; the exit status is 0 if every step passed.
set -uo pipefail

cd "$(dirname "$0")/.."
short=1 long=0 all=0
case ${1-} in
"") ;;
--long) short=0 long=1 ;;
--all) long=1 all=1 ;;
*)
    echo "run.sh: unknown argument $1: give --long, --all or nothing" >&2
    exit 1
    ;;
esac
log=$(mktemp)
trap 'rm -f "$log"' EXIT
failed=()
skipped=()

skip() {
    echo "run.sh: SKIPPED: $1" >&2
    skipped+=("$1")
}

# step <what> <command...>: runs the command, logs its output for the summary, and continues after a failure.
step() {
    local what=$1 began=$SECONDS
    shift
    echo
    echo "== $what: $*"
    if "$@" 2>&1 | tee -a "$log"; then
        echo "-- $what: passed in $((SECONDS - began)) s"
    else
        echo "-- $what: FAILED after $((SECONDS - began)) s"
        failed+=("$what")
    fi
}

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif command -v sudo >/dev/null && sudo -n true 2>/dev/null; then
        sudo "$@"
    else
        return 1
    fi
}

# Installs Debian packages if permissions allow it. Retries, because a new machine may have no package
# lists yet or be installing updates, and the network may be down for a while.
install() {
    if ! command -v apt-get >/dev/null || ! as_root true; then
        return
    fi
    echo "== installing $*"
    local pause
    for pause in 0 5 15 30; do
        as_root env DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=120 install -y "$@" \
            >/dev/null 2>&1 && return
        sleep "$pause"
        as_root apt-get update >/dev/null 2>&1
    done
}

# Real etcd members for the tests against them.
install_etcd() {
    if ! command -v etcd >/dev/null || ! command -v etcdctl >/dev/null; then
        install etcd-server etcd-client
    fi
    if ! command -v etcd >/dev/null; then
        skip "tests against etcd: it is not installed (Debian: apt-get install etcd-server etcd-client)"
    fi
}

# protoc, which the build of raft-rs needs.
install_protoc() {
    command -v protoc >/dev/null || install protobuf-compiler
    command -v protoc >/dev/null
}

# promtool, which checks the alerts. It is unpacked into the target folder, because Debian 12 has it only in the package of the
# Prometheus server, whose installation would start that.
install_promtool() {
    local folder package=prometheus
    folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/promtool")
    PATH=$PATH:$folder
    if ! command -v promtool >/dev/null && command -v apt-get >/dev/null; then
        echo "== unpacking promtool"
        # The package lists may be missing or outdated.
        as_root apt-get update >/dev/null 2>&1
        ! apt-cache show promtool 2>/dev/null | grep -q '^Filename:' || package=promtool
        (
            mkdir -p "$folder" && cd "$folder" && apt-get download "$package" &&
                dpkg-deb --extract ./*.deb files && mv files/usr/bin/promtool .
        ) >/dev/null 2>&1
        rm -rf "$folder/files" "$folder"/*.deb
    fi
    command -v promtool >/dev/null || skip "checks of the alerts: promtool is not installed (it comes with Prometheus)"
}

# The parts of the Rust toolchain that a minimal one lacks.
component() {
    local name=$1 command=$2
    cargo "$command" --version >/dev/null 2>&1 && return
    echo "== adding $name"
    rustup component add "$name" >/dev/null 2>&1
    cargo "$command" --version >/dev/null 2>&1 && return
    skip "$name: not in this toolchain, and 'rustup component add $name' did not help"
    return 1
}

# The raft server of the first release, whose members are replaced by today's in a test. Has its own target folder,
# because both have the same name.
released=3fb1af7
build_released() {
    local source
    source=$(realpath -m "${CARGO_TARGET_DIR:-target}/released")
    if ! git cat-file -e "$released^{commit}" 2>/dev/null; then
        skip "rolling upgrades: this checkout does not have commit $released (git fetch --unshallow)"
        return
    fi
    if [ ! -e "$source/Cargo.toml" ] && ! git worktree add --force --detach "$source" "$released"; then
        skip "rolling upgrades: 'git worktree add' failed"
        return
    fi
    step "raft server of the release" cargo build --manifest-path "$source/Cargo.toml" --package raft_server --locked \
        --target-dir "$source/target"
    export RAFTRING_RELEASED_SERVER=$source/target/debug/raft_server
}

# The newest etcd of these releases, built from its published modules while the lints run.
etcd_releases=(3.7)
[ "$all" = 0 ] || etcd_releases=(3.5 3.6 3.7)
etcd_folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/etcd")
build_etcds() {
    local release
    for release in "${etcd_releases[@]}"; do
        build_etcd "$release" "$etcd_folder/$release" || return
    done
}

# Without a network, the program of an earlier run is used.
build_etcd() (
    mkdir -p "$2" && cd "$2" || exit
    [ -e go.mod ] || go mod init etcd >/dev/null 2>&1
    {
        timeout 600 go get "go.etcd.io/etcd/server/v3@v$1" &&
            timeout 600 go build -o etcd go.etcd.io/etcd/server/v3
    } >build.log 2>&1 || [ -x etcd ]
)

# Tests of the raft server that start etcd members. Others start the etcd that is installed.
with_etcd=(etcd_member duties)
[ "$all" = 0 ] || with_etcd=(etcd_member mixed duties joining losses users)

# Tests of transports that also pass over TLS. The others speak plain HTTP to a member themselves.
over_tls=(loopback:: probing:: round_trips:: backpressure:: senders:: requests:: etcd::)
# Half a minute in all.
brief=(loopback:: handover:: senders:: faults:: pipeline:: remotes:: routes:: get:: released_surface::)

# test_all <cargo's arguments...>: most tests wait for timers or other processes, so many run at once.
test_all() {
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-8} cargo test "${everything[@]}" --locked --no-fail-fast "$@"
}

# variant <what> <variable=value...> -- <modules...>: runs tests of transports in another environment.
variant() {
    local what=$1 variables=()
    shift
    while [ "$1" != -- ]; do
        variables+=("$1")
        shift
    done
    step "$what" with "${variables[@]}" test_all --test transport "$@"
}

# with <variable=value...> <command...>
with() (
    while [[ $1 = *=* ]]; do
        export "${1?}"
        shift
    done
    "$@"
)

# Runs other programs where the kernel refuses io_uring.
build_refusal() {
    step "program that refuses io_uring" cargo build "${everything[@]}" --locked --example without_io_uring
}

# The variables with which cargo runs programs by it.
refusing_io_uring() {
    local host
    host=$(rustc -vV | sed -n 's/^host: //p' | tr 'a-z-' 'A-Z_')
    echo "CARGO_TARGET_${host}_RUNNER=${CARGO_TARGET_DIR:-$PWD/target}/debug/examples/without_io_uring $1"
}

variants() {
    build_refusal
    local tls=RAFTRING_TEST_TLS=1 epoll
    epoll=$(refusing_io_uring EPERM)
    variant "etcd's streams between members" RAFTRING_TEST_NO_LINKS=1 -- "${brief[@]}"
    variant "links read by the application" RAFTRING_TEST_LINK_RUNTIME=1 -- "${brief[@]}" requests::
    if [ "$all" = 1 ]; then
        # The release needs io_uring.
        step "epoll" with RAFTRING_RELEASED_SERVER= "$epoll" test_all --lib --bins --tests -- --include-ignored
        variant "epoll, ENOSYS" "$(refusing_io_uring ENOSYS)" -- "${brief[@]}"
        step "epoll, benchmarks" "${CARGO_TARGET_DIR:-$PWD/target}/debug/examples/without_io_uring" EPERM \
            perf/run.sh --quick
        variant "TLS" "$tls" -- --include-ignored "${over_tls[@]}"
        variant "epoll and TLS" "$epoll" "$tls" -- --include-ignored "${over_tls[@]}" tls::
    else
        variant "epoll" "$epoll" -- "${brief[@]}"
        variant "epoll and TLS" "$epoll" "$tls" -- loopback::
        variant "TLS" "$tls" -- loopback:: probing:: etcd::probing:: etcd::snapshot::
    fi
}

test_with_etcds() {
    local release cluster=(test_all --bin raft_server --test cluster)
    if ! wait "$etcds"; then
        skip "tests with etcd ${etcd_releases[*]}: its modules cannot be downloaded or built, see $etcd_folder"
        return
    fi
    for release in "${etcd_releases[@]}"; do
        step "etcd $release" with PATH="$etcd_folder/$release:$PATH" "${cluster[@]}" -- --include-ignored "${with_etcd[@]}"
    done
    [ "$all" = 0 ] ||
        step "upgrades of etcd" with RAFTRING_ETCD_RELEASES="$etcd_folder" "${cluster[@]}" -- --include-ignored upgrades::etcd
}

# Only what the simulations spend their time in is optimised.
simulate() {
    local package optimised=(cargo test --no-default-features --features "raft-rs test-support" --locked)
    for package in raftring raft raft-proto; do
        optimised+=(--config "profile.dev.package.$package.opt-level=2")
    done
    "${optimised[@]}" --test raft_rs --test sim --no-run || return
    RAFTRING_SIM_SEEDS=300 "${optimised[@]}" --test raft_rs groups::groups_survive &
    local groups=$! status=0
    RAFTRING_SIM_SEEDS=2000 "${optimised[@]}" --test raft_rs --test sim -- \
        power_cuts::saves_in_the_background every_fault_of_the_wire || status=1
    wait "$groups" && return $status
}

fuzz() {
    local seconds=${RAFTRING_FUZZ_SECONDS:-60}
    if ! cargo +nightly --version >/dev/null 2>&1; then
        skip "fuzzing: no nightly compiler (rustup toolchain install nightly)"
        return
    fi
    if ! cargo +nightly fuzz --version >/dev/null 2>&1 && ! cargo +nightly install cargo-fuzz --locked; then
        skip "fuzzing: no cargo-fuzz (cargo install cargo-fuzz)"
        return
    fi
    local file target
    for file in tests/fuzz/fuzz_targets/*.rs; do
        target=$(basename "$file" .rs)
        # Starts from the committed corpus and writes new inputs to the target folder.
        mkdir -p "target/fuzz-corpus/$target"
        step "fuzz $target" cargo +nightly fuzz run --fuzz-dir tests/fuzz "$target" \
            "target/fuzz-corpus/$target" "tests/fuzz/corpus/$target" -- \
            -max_total_time="$seconds" -verbosity=0 -print_final_stats=1
    done
}

if ! command -v cargo >/dev/null; then
    echo "run.sh: no cargo here: install Rust 1.88 or newer, see https://rustup.rs" >&2
    exit 1
fi
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
# A first build is a fifth quicker without it.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
export CARGO_NET_RETRY=${CARGO_NET_RETRY:-10}
# Random cases are the same in every run; another seed tries others.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
install_etcd
[ "$long" = 0 ] || install_promtool
# All packages with all features.
everything=(--workspace --all-features)
# Examples that end without input.
examples=(two_members three_nodes many_groups three_members)
if ! install_protoc; then
    skip "what needs raft-rs, such as raft_server: no protoc (Debian: apt-get install protobuf-compiler)"
    everything=(--workspace --exclude raft_group --exclude raft_server --features "io test-support prometheus tracing")
    examples=(two_members three_members)
elif [ "$long" = 1 ]; then
    [ "$all" = 0 ] || build_released
    if command -v go >/dev/null; then
        build_etcds &
        etcds=$!
    else
        skip "tests with etcd ${etcd_releases[*]}: Go is not installed"
    fi
fi

# clippy is the compiler of the workspace's packages. `cargo clippy` would compile them and all dependencies once more.
if component clippy clippy; then
    RUSTC_WORKSPACE_WRAPPER=$(command -v clippy-driver)
    export RUSTC_WORKSPACE_WRAPPER
fi

# without_warnings <cargo's arguments...>: cargo repeats the warnings of what it has built before.
without_warnings() {
    local output status=0
    output=$(mktemp)
    cargo "$@" "${everything[@]}" --locked 2>&1 | tee "$output" || status=1
    ! grep -q '^warning: .* generated [0-9]* warning' "$output" || status=1
    rm -f "$output"
    return $status
}

# Each part is checked and tested.
test_briefly() {
    component rustfmt fmt && step "format" cargo fmt --all --check
    step "build and lints" without_warnings build --lib --bins --tests --example without_io_uring
    step "tests" test_all --tests
    step "code in the documentation" test_all --doc
    variant "epoll" "$(refusing_io_uring EPERM)" -- loopback::
}

# The crate raftring-member has raft-rs's default codec, so it is outside the workspace.
test_member() {
    local package=(--manifest-path member/Cargo.toml) output status=0
    local build=("${package[@]}" --target-dir target/default-codec --features tls-ring)
    cp Cargo.lock member/
    ! cargo fmt --version >/dev/null 2>&1 || cargo fmt "${package[@]}" --check || status=1
    output=$(cargo test "${build[@]}" --no-run 2>&1) || status=1
    echo "$output"
    ! grep -q '^warning: .* generated [0-9]* warning' <<<"$output" || status=1
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-4} cargo test "${build[@]}" --no-fail-fast || status=1
    return $status
}

# Each of these compiles all dependencies once more.
test_other_builds() {
    step "documentation" with RUSTDOCFLAGS="-D warnings" cargo doc "${everything[@]}" --no-deps --locked
    cp Cargo.lock member/bench/
    local package
    for package in member/bench openraft/bench; do
        step "lints of $package" cargo clippy --manifest-path "$package/Cargo.toml" --target-dir target/default-codec -- -D warnings
    done
    # These steps run for half a minute, so a faster build pays off.
    local quickly_built=(CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16)
    step "simulator, 10,000 seeds" with "${quickly_built[@]}" cargo test --release \
        --no-default-features --features test-support --locked --test sim -- --nocapture
    # Uses another target folder, because every crate is built with another configuration.
    step "models of the crossing" with "${quickly_built[@]}" RUSTFLAGS="--cfg loom" \
        cargo test --release --no-default-features --locked --lib --target-dir target/loom \
        --config 'profile.release.package."*".opt-level=0' --config profile.release.package.loom.opt-level=2 \
        --config profile.release.package.generator.opt-level=2 models::
}

test_at_length() {
    step "lints of examples and benchmarks" without_warnings build --examples --bench '*'
    [ -z "${RUSTC_WORKSPACE_WRAPPER-}" ] || step "lints without a runtime" cargo clippy --no-default-features \
        --features test-support --all-targets --locked -- -D warnings
    step "protocol without a runtime" cargo rustc --profile check --lib --no-default-features --locked -- \
        -D warnings
    step "default features" cargo rustc --profile check --lib --locked -- -D warnings
    [ "$all" = 0 ] || test_other_builds
    step "simulations: groups, 300 seeds; power cuts, streams and links, 2,000" simulate
    step "long tests" with RUST_TEST_THREADS="${RUST_TEST_THREADS:-4}" test_all --lib --bins --tests -- --ignored
    step "more random messages for raft-rs" with PROPTEST_CASES=20000 test_all --test raft_rs -- properties:: nodes::
    # A build has one codec of raft-rs, so the default one has a package and a target folder of its own.
    cp Cargo.lock tests/default_codec/
    step "raft-rs with its default codec" cargo test --manifest-path tests/default_codec/Cargo.toml \
        --target-dir target/default-codec
    step "raftring-member" test_member
    variants
    [ -z "${etcds-}" ] || test_with_etcds
    local example
    for example in "${examples[@]}"; do
        step "example $example" timeout 900 "${CARGO_TARGET_DIR:-target}/debug/examples/$example"
    done
    step "benchmarks, briefly" cargo test "${everything[@]}" --locked --bench '*'
    if command -v cargo-deny >/dev/null; then
        step "dependencies" cargo deny --workspace check
    else
        skip "cargo-deny: not installed; tests/tidy checks the pins of deny.toml anyway"
    fi
    if [ "${RAFTRING_FUZZ:-0}" = 1 ]; then
        fuzz
    fi
}

[ "$short" = 0 ] || test_briefly
[ "$long" = 0 ] || test_at_length

echo
program=${CARGO_TARGET_DIR:-target}/debug/raftring-perf
[ ! -x "$program" ] || "$program" driver
for what in ${skipped[@]+"${skipped[@]}"}; do
    echo "skipped: $what"
done
for what in ${failed[@]+"${failed[@]}"}; do
    echo "FAILED: $what"
done
awk '/^test result: / { passed += $4; failed += $6 } END { printf "%d passed, %d failed\n", passed, failed }' "$log"
[ ${#failed[@]} = 0 ]
