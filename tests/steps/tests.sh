# Steps that run tests.

# Tests of transports that also pass over TLS. The others speak plain HTTP to a member themselves.
over_tls=(loopback:: broadcast:: probing:: round_trips:: backpressure:: senders:: requests:: etcd::)
# Half a minute in all.
brief=(loopback:: broadcast:: handover:: senders:: faults:: pipeline:: remotes:: routes:: get:: link_bytes::)

# The step `member_simulator` runs these properties of raftring-member, because they need an optimised build.
computing=(planner:: history::tests::)

# These long tests put load on code that hardly changes, or have a smaller twin. `--all` runs them.
heavy=(
    # The largest sizes.
    a_fan_out_to_128_followers the_most_shards_are_backed_up
    threads_and_file_descriptors_do_not_grow a_low_soft_limit_is_raised
    a_thousand_puts_replicate a_backup_finds_shards_that_have_moved
    # raft_server's log, and its duties beside etcd.
    alone:: containers:: duties:: joining:: mixed::a_ mixed::one_etcd mixed::two_etcd power:: restarts::a_member_away
    # The storage of the openraft adapters.
    a_power_cut_at_any_write the_storage_suite_of_openraft
    # Minutes on a slow link.
    of_4_mib_arrives_at_256_kbit
    # The dashboard's queries, a whole overview of perf, and the Redis example under load.
    dashboard:: an_overview_names_each_cause resources::a_ operations::counters_are_exact
)

# These binaries have `test = false`. cargo builds them only by name, and ignores names beside `--tests` or `--all-targets`.
long_binaries=(--test upgrade --test processes)

# Every package, with ring in place of aws-lc, which takes a minute to build.
everything=(--workspace --no-default-features --features tls-ring)

# Without a selection, cargo takes the published crates and the fixtures. These are all others.
unpublished=("${everything[@]}" --features raftring-perf/zstd)
unpublished+=("${published[@]/#/--exclude=}" --exclude=raftring-testkit)

# Prints the arguments that leave out the long tests of other steps.
skips() {
    printf -- '--skip\n%s\n' "${computing[@]}" "${heavy[@]}" "${with_new_etcd[@]}"
}
mapfile -t without_other_steps < <(skips)

# test_with <cargo's arguments...>: nextest overlaps the tests of all programs, and `cargo test` those of one.
test_with() {
    if has_nextest; then
        with ${RUST_TEST_THREADS:+NEXTEST_TEST_THREADS=$RUST_TEST_THREADS} cargo nextest run --locked --no-fail-fast "$@"
    else
        RUST_TEST_THREADS=${RUST_TEST_THREADS:-4} cargo test --locked --no-fail-fast "$@"
    fi
}

test_unpublished() {
    test_with "${unpublished[@]}" "$@"
}

# variant <what> <variable=value...> -- <modules...>: runs tests of transports in another environment.
variant() {
    local what=$1 variables=()
    shift
    while [ "$1" != -- ]; do
        variables+=("$1")
        shift
    done
    step "$what" with "${variables[@]}" test_with --test transport "$@"
}

# The variable with which cargo runs programs where the kernel refuses io_uring with this error.
refusing_io_uring() {
    echo "CARGO_TARGET_$(tr 'a-z-' 'A-Z_' <<<"$host")_RUNNER=$target/debug/examples/without_io_uring $1"
}

build_tests() {
    step "build" cargo build --locked --tests
}

# Some long tests start the examples.
build_long_tests() {
    build_tests && step "build of the long tests" cargo build --locked --examples "${long_binaries[@]}"
}

build_unpublished() {
    step "build of the unpublished packages" cargo build --locked "${unpublished[@]}" --tests \
        --bin raftring-member-load
}

step_tests() {
    step "tests" test_with --tests
}

step_doctests() {
    step "code in the documentation" cargo test --locked --no-fail-fast --doc
}

# test_crates <what> <cargo's arguments...>: runs the short tests of some packages.
test_crates() {
    step "$1" test_with "${@:2}" --tests || return
    step "$1: code in the documentation" cargo test "${@:2}" --locked --no-fail-fast --doc
}

# The fixtures turn on the other features.
step_transport() {
    test_crates raftring --package={raftring,raftring-testkit} --features raft-rs-any-codec,raft/protobuf-codec
}

step_member() {
    test_crates "raftring-member and raftring-ctl" --package=raftring-{member,ctl}
}

step_openraft() {
    test_crates "the openraft adapters" --package=raftring-{openraft,openraft-09,openraft-shared,redb}
}

# Many long tests keep a cluster busy until they end, so more threads would only make each take longer.
with_few_threads() {
    with RUST_TEST_THREADS="${RUST_TEST_THREADS:-4}" with_release "$@"
}

step_long_tests() {
    [ "$(id -u)" != 0 ] || need nft nftables
    install_prometheus
    need chromium --no-install-recommends chromium
    build_long_tests || return
    step "long tests" with_few_threads test_with --tests -- --ignored "${without_other_steps[@]}"
    step "upgrades of members, and openraft's processes" with_few_threads test_with "${long_binaries[@]}" -- --include-ignored \
        "${without_other_steps[@]}"
}

# perf, raft_server and the example servers. Some of their tests start raftring-ctl.
step_unpublished() {
    build_tests && build_unpublished && build_whole_release || return
    step "unpublished packages" with_few_threads test_unpublished --tests -- --include-ignored "${without_other_steps[@]}"
}

# The run checks no figure, so its build need not be optimised.
step_perf_script() {
    step "perf/run.sh, briefly" without_clippy with CARGO_PROFILE_RELEASE_OPT_LEVEL=0 \
        perf/run.sh load --followers 3 --rate 1000 --duration 1s
}

step_heavy_tests() {
    install_prometheus
    build_long_tests || return
    step "heavy tests" with_few_threads test_with --tests -- --include-ignored "${heavy[@]}"
    step "heavy tests of the servers" with_few_threads test_unpublished --tests -- --include-ignored "${heavy[@]}" \
        "${without_max_learners[@]}"
}

step_examples() {
    local example
    build_long_tests || return
    for example in own_messages own_messages_on_tokio two_members leader_on_cores three_nodes many_groups three_members \
        changeover changeover_09; do
        step "example $example" timeout 900 "$target/debug/examples/$example"
    done
}

step_benchmarks() {
    local perf=$target/debug/raftring-perf load=$target/debug/raftring-member-load
    build_unpublished || return
    step "benchmark of raftring-member, briefly" "$perf" member --quick --duration 100ms \
        --loads 16x256,16xread,4xread+write --dir "$target" --program "member=$load" --program "floor=$load"
    step "benchmark of spread shards, briefly" "$perf" spread --program "$load" --dir "$target" --quick idle 3
    [ "$all" = 1 ] || return 0
    step "build of the benchmarks of Raft groups" cargo build --locked "${unpublished[@]}" \
        --features raftring-engines/raft-rs --bin raft_group --bin many_groups || return
    step "benchmark of a Raft group, briefly" "$target/debug/raft_group" --quick
    step "benchmark of many Raft groups, briefly" "$target/debug/many_groups" --quick
    step "benchmark of a large state, briefly" cargo test --locked --bench large_state
}

step_build_instructions() {
    step "build of the counter of instructions" without_clippy cargo build --locked --release --package raftring-instructions
}

# This step must not run in the background: a starved server does the work of its timers for more of the messages.
step_instructions() {
    if ! need valgrind valgrind; then
        skip "the budgets of instructions: no valgrind"
        return
    fi
    step "budgets of instructions" without_clippy cargo run --locked --release --package raftring-instructions
}

# Real processes under faults. The script exits with 77 if this machine cannot run them, and says why.
step_faults() {
    [ "$(id -u)" != 0 ] || need nft nftables
    step "raftring-member: real processes under faults" run_faults
}

run_faults() {
    local part=ci
    [ "$all" = 0 ] || part=all
    member/faults/run.sh "$part" && return
    [ $? = 77 ] && skip "real processes under faults: member/faults/run.sh names what this machine lacks"
}

step_variants() {
    build_long_tests || return
    local tls=RAFTRING_TEST_TLS=1 epoll
    epoll=$(refusing_io_uring EPERM)
    variant "etcd's streams between members" RAFTRING_TEST_NO_LINKS=1 -- --include-ignored "${brief[@]}"
    variant "links read by the application" RAFTRING_TEST_LINK_RUNTIME=1 -- --include-ignored "${brief[@]}" requests::
    if [ "$all" = 1 ]; then
        local all_tests=(--tests -- --include-ignored "${without_other_steps[@]}")
        step "epoll" with RAFTRING_REQUIRE_{ALL,IO_URING}= "$epoll" test_with "${all_tests[@]}"
        step "epoll, long binaries" with RAFTRING_REQUIRE_{ALL,IO_URING}= "$epoll" test_with "${long_binaries[@]}" "${all_tests[@]:1}"
        step "epoll, unpublished packages" with RAFTRING_REQUIRE_{ALL,IO_URING}= "$epoll" with_few_threads test_unpublished "${all_tests[@]}"
        variant "epoll, ENOSYS" "$(refusing_io_uring ENOSYS)" -- "${brief[@]}"
        step "epoll, benchmarks" "$target/debug/examples/without_io_uring" EPERM \
            perf/run.sh --rounds 1
        variant "TLS" "$tls" -- --include-ignored "${over_tls[@]}"
        variant "epoll and TLS" "$epoll" "$tls" -- --include-ignored "${over_tls[@]}" tls::
    else
        variant "epoll" "$epoll" -- --include-ignored "${brief[@]}"
        variant "epoll and TLS" "$epoll" "$tls" -- loopback:: broadcast::
        variant "TLS" "$tls" -- --include-ignored loopback:: broadcast:: probing:: etcd::probing:: etcd::snapshot::
    fi
}

# The other codec of raft-rs, and the other cryptography. The step `packages` runs a member with that codec.
other_features=(--package raftring --features "raft-rs tls test-support" --lib --test raft_rs)

step_other_features() {
    has_protoc || return
    step "prost and aws-lc: build and lints" cargo test "${other_features[@]}" --locked --no-run || return
    step "prost and aws-lc" test_with "${other_features[@]}"
    [ "$all" = 1 ] || return 0
    step "transports with aws-lc" test_with --package raftring --features "raft-rs tls test-support" --test transport
    step "raftring-member with prost" test_with --package raftring-member --no-default-features --features prost-codec \
        --lib --test stored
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
