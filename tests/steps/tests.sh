# Steps that run tests.

# Tests of transports that also pass over TLS. The others speak plain HTTP to a member themselves.
over_tls=(loopback:: probing:: round_trips:: backpressure:: senders:: requests:: etcd::)
# Half a minute in all.
brief=(loopback:: handover:: senders:: faults:: pipeline:: remotes:: routes:: get:: released_surface::)

without_simulator=(--skip sim::)

# Every package, with ring in place of aws-lc, which takes a minute to build. Packages without tests are not built.
everything=(--workspace --no-default-features --features tls-ring)

# test_with <cargo's arguments...>: nextest overlaps the tests of all programs, and `cargo test` those of one.
test_with() {
    if has_nextest; then
        with ${RUST_TEST_THREADS:+NEXTEST_TEST_THREADS=$RUST_TEST_THREADS} cargo nextest run --locked --no-fail-fast "$@"
    else
        RUST_TEST_THREADS=${RUST_TEST_THREADS:-4} cargo test --locked --no-fail-fast "$@"
    fi
}

test_all() {
    test_with "${everything[@]}" "$@"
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

# build_tests [cargo's arguments...]: the short tests start these examples.
build_tests() {
    local examples=(map names notes operated_notes patient_notes sqlite without_io_uring)
    step "build and lints" without_warnings cargo build "${everything[@]}" --locked --tests "${examples[@]/#/--example=}" "$@"
}

step_tests() {
    build_tests
    step "tests" test_all --tests
    step "code in the documentation" cargo test "${everything[@]}" --locked --no-fail-fast --doc
    variant "epoll" "$(refusing_io_uring EPERM)" -- loopback::
}

# The tests of raftring-member, raftring-ctl and the reference service alone.
step_member() {
    local packages=(--package raftring-member --package raftring-ctl --package raftring-service)
    step "raftring-member: examples" cargo build "${packages[@]}" --locked --examples
    step "raftring-member" test_with "${packages[@]}" --tests
    step "raftring-member: code in the documentation" cargo test "${packages[@]}" --locked --doc
}

# The load program of `perf/run.sh member` and `spread`, briefly. With an example selected, cargo reuses what `cargo test` has built.
step_member_load() {
    local load=$target/debug/raftring-member-load
    step "load program of raftring-member" without_warnings cargo build "${everything[@]}" --locked \
        --features raftring-member-load/spread --example map --bin raftring-member-load --bin raftring-perf &&
        step "benchmark of raftring-member, briefly" "$target/debug/raftring-perf" member --quick --duration 100ms \
            --loads 16x256,16xread,4xread+write --dir "$target" --program "member=$load" --program "floor=$load" &&
        step "benchmark of spread shards, briefly" "$target/debug/raftring-perf" spread --program "$load" --dir "$target" --quick idle 3
}

# Real processes under faults. The script exits with 77 if this machine cannot run them, and says why.
step_faults() {
    [ "$(id -u)" != 0 ] || need nft nftables
    step "raftring-member: real processes under faults" run_faults
}

run_faults() {
    tests/faults/run.sh ci && return
    [ $? = 77 ] && skip "real processes under faults: tests/faults/run.sh names what this machine lacks"
}

# The member's simulator has its own step, in which it is optimised.
step_long_tests() {
    install_prometheus
    need chromium --no-install-recommends chromium
    build_tests --examples
    # Many of them keep a cluster busy until they end, so more threads would only make each take longer.
    step "long tests" with RUST_TEST_THREADS="${RUST_TEST_THREADS:-3}" with_release test_all --tests -- --ignored \
        "${without_simulator[@]}" "${without_new_etcd[@]}" "${without_old_upgrades[@]}"
}

step_variants() {
    build_tests
    local tls=RAFTRING_TEST_TLS=1 epoll
    epoll=$(refusing_io_uring EPERM)
    variant "etcd's streams between members" RAFTRING_TEST_NO_LINKS=1 -- "${brief[@]}"
    variant "links read by the application" RAFTRING_TEST_LINK_RUNTIME=1 -- "${brief[@]}" requests::
    if [ "$all" = 1 ]; then
        step "epoll" with RAFTRING_REQUIRE_{ALL,IO_URING}= "$epoll" \
            test_all --tests -- --include-ignored "${without_simulator[@]}" "${without_new_etcd[@]}" "${without_old_upgrades[@]}"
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

# The other codec of raft-rs, and the other cryptography. The step `packages` runs a member with that codec.
other_features=(--package raftring --features "raft-rs tls test-support" --lib --test raft_rs)

step_other_features() {
    has_protoc || return
    step "prost and aws-lc: build and lints" without_warnings cargo test "${other_features[@]}" --locked --no-run || return
    step "prost and aws-lc" test_with "${other_features[@]}"
    [ "$all" = 1 ] || return 0
    step "transports with aws-lc" test_with --package raftring --features "raft-rs tls test-support" --test transport
    step "raftring-member with prost" test_with --package raftring-member --no-default-features --features prost-codec \
        --lib --test released_files
}

step_examples() {
    local example benches=(--bench codec --bench framing --bench queues --bench raft_group --bench many_groups
        --bench large_state --bench spread)
    build_tests --examples
    for example in own_messages two_members three_nodes many_groups three_members; do
        step "example $example" timeout 900 "$target/debug/examples/$example"
    done
    step "benchmarks, briefly" without_warnings cargo test "${everything[@]}" --locked "${benches[@]}"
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
