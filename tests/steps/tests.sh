# Steps that run tests.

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

# The variable with which cargo runs programs where the kernel refuses io_uring with this error.
refusing_io_uring() {
    echo "CARGO_TARGET_$(tr 'a-z-' 'A-Z_' <<<"$host")_RUNNER=$target/debug/examples/without_io_uring $1"
}

build_refusal() {
    step "program that refuses io_uring" cargo build "${everything[@]}" --locked --example without_io_uring
}

step_tests() {
    step "build and lints" without_warnings cargo build "${everything[@]}" --locked --lib --bins --tests --example without_io_uring
    step "tests" test_all --tests
    step "code in the documentation" test_all --doc
    variant "epoll" "$(refusing_io_uring EPERM)" -- loopback::
}

# Selected together, so that their dependencies are built once.
with_service=(--package raftring-member --package raftring-service --package raftring-ctl --features tls-ring,tracing,serde)

# test_member <cargo's arguments...>
test_member() {
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-4} cargo test "${member[@]}" "${with_service[@]}" --no-fail-fast "$@"
}

# Tests start them, and `cargo test` builds them only if it is given no target.
build_member_examples() {
    step "raftring-member: examples" cargo build "${member[@]}" "${with_service[@]}" --examples --bins
}

# They run once, optimised.
without_sweeps=(--skip each_rule_that_is_switched_off --skip each_operation_survives --skip sim::scenarios --skip sim::operations
    --skip sim::shards::cases --skip sim::shards::moves --skip sim::shards::recoveries)

step_member() {
    step "raftring-member: build and lints" without_warnings test_member --no-run
    step "raftring-member" with RAFTRING_SIM_SEEDS=0..4 test_member -- "${without_sweeps[@]}"
}

# simulate_member <seeds> <seeds with shards>: only what the simulator spends its time in is optimised, and assertions stay on.
simulate_member() {
    local package optimised=(with RUSTC_WORKSPACE_WRAPPER= test_member --lib)
    for package in raftring-member raftring raft raft-proto crc32fast; do
        optimised+=(--config "profile.dev.package.$package.opt-level=2")
    done
    "${optimised[@]}" --no-run || return
    RAFTRING_SIM_SEEDS=$2 "${optimised[@]}" sim::shards:: &
    local with_shards=$! status=0
    RAFTRING_SIM_SEEDS=$1 "${optimised[@]}" sim:: -- --skip sim::shards:: || status=1
    wait "$with_shards" && return $status
}

step_member_simulator() {
    step "raftring-member: simulator and the test of its rules" simulate_member 2000 $((all ? 2000 : 300))
}

step_long_member() {
    build_member_examples
    step "raftring-member: long tests" with_release test_member --tests -- --ignored
}

# The load program of `perf/run.sh member`, briefly. With an example selected, cargo reuses what `cargo test` has built.
step_member_load() {
    local load=$target/debug/raftring-member-load
    step "load program of raftring-member" without_warnings cargo build "${member[@]}" "${with_service[@]}" \
        --package raftring-member-load --example map --bin raftring-member-load &&
        step "driver of benchmarks" cargo build "${everything[@]}" --locked --example without_io_uring --bin raftring-perf &&
        step "benchmark of raftring-member, briefly" "$target/debug/raftring-perf" member --quick --duration 100ms \
            --loads 16x256,16xread,4xread+write --dir "$target" --program "member=$load" --program "floor=$load"
}

# Real processes under faults. The script exits with 77 if this machine cannot run them, and says why.
step_faults() {
    [ "$(id -u)" != 0 ] || need nft nftables
    step "raftring-member: real processes under faults" run_faults
}

run_faults() {
    member/faults/run.sh ci && return
    [ $? = 77 ] && skip "real processes under faults: member/faults/run.sh names what this machine lacks"
}

step_long_tests() {
    step "long tests" with RUST_TEST_THREADS="${RUST_TEST_THREADS:-4}" with_release test_all --lib --bins --tests -- --ignored \
        "${with_new_etcd[@]/#/--skip=}"
    step "more random messages for raft-rs" with PROPTEST_CASES=20000 test_all --test raft_rs -- properties:: nodes::
}

step_variants() {
    build_refusal
    local tls=RAFTRING_TEST_TLS=1 epoll
    epoll=$(refusing_io_uring EPERM)
    variant "etcd's streams between members" RAFTRING_TEST_NO_LINKS=1 -- "${brief[@]}"
    variant "links read by the application" RAFTRING_TEST_LINK_RUNTIME=1 -- "${brief[@]}" requests::
    if [ "$all" = 1 ]; then
        # The first release needs io_uring.
        step "epoll" with RAFTRING_RELEASED_SERVER= RAFTRING_REQUIRE_{ALL,IO_URING}= "$epoll" \
            test_all --lib --bins --tests -- --include-ignored
        variant "epoll, ENOSYS" "$(refusing_io_uring ENOSYS)" -- "${brief[@]}"
        step "epoll, benchmarks" "$target/debug/examples/without_io_uring" EPERM \
            perf/run.sh --quick
        variant "TLS" "$tls" -- --include-ignored "${over_tls[@]}"
        variant "epoll and TLS" "$epoll" "$tls" -- --include-ignored "${over_tls[@]}" tls::
    else
        variant "epoll" "$epoll" -- "${brief[@]}"
        variant "epoll and TLS" "$epoll" "$tls" -- loopback::
        variant "TLS" "$tls" -- loopback:: probing:: etcd::probing:: etcd::snapshot::
    fi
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

step_simulations() {
    step "simulations: groups, 300 seeds; power cuts, streams and links, 2,000" simulate
}

# These run for half a minute, so a faster build pays off.
step_exhaustive() {
    local quickly_built=(CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16)
    step "simulator, 10,000 seeds" with "${quickly_built[@]}" cargo test --release \
        --no-default-features --features test-support --locked --test sim -- --nocapture
    # Uses another target directory, because every crate is built with another configuration.
    step "models of the crossing" with "${quickly_built[@]}" RUSTFLAGS="--cfg loom" \
        cargo test --release --no-default-features --locked --lib --target-dir "$target/loom" \
        --config 'profile.release.package."*".opt-level=0' --config profile.release.package.loom.opt-level=2 \
        --config profile.release.package.generator.opt-level=2 models::
}

step_examples() {
    local example
    step "examples and benchmarks: build and lints" without_warnings cargo build "${everything[@]}" --locked --examples --bench '*'
    for example in "${examples[@]}"; do
        step "example $example" timeout 900 "$target/debug/examples/$example"
    done
    step "benchmarks, briefly" cargo test "${everything[@]}" --locked --bench '*'
}

step_fuzz() {
    local seconds=${RAFTRING_FUZZ_SECONDS:-60}
    if ! cargo +nightly --version >/dev/null 2>&1; then
        skip "fuzzing: no nightly compiler (rustup toolchain install nightly)"
        return
    fi
    if ! cargo +nightly fuzz --version >/dev/null 2>&1 && ! cargo +nightly install cargo-fuzz --locked; then
        skip "fuzzing: no cargo-fuzz (cargo install cargo-fuzz)"
        return
    fi
    local file name
    for file in tests/fuzz/fuzz_targets/*.rs; do
        name=$(basename "$file" .rs)
        # Starts from the committed corpus and writes new inputs to the target directory.
        mkdir -p "$target/fuzz-corpus/$name"
        step "fuzz $name" cargo +nightly fuzz run --fuzz-dir tests/fuzz "$name" \
            "$target/fuzz-corpus/$name" "tests/fuzz/corpus/$name" -- \
            -max_total_time="$seconds" -verbosity=0 -print_final_stats=1
    done
}
