# Steps that explore many runs without real I/O: the simulators, and the loom models.

# optimising <packages...>: prints cargo's arguments for that. Assertions stay on.
optimising() {
    printf -- '--config=profile.dev.package.%s.opt-level=2\n' "$@"
}

# simulate <what> <variable=value> <test_with's arguments...>: only what the simulators spend their time in is optimised.
simulate() {
    local optimised
    mapfile -t optimised < <(optimising raftring raft raft-proto)
    step "$1" with "$2" RUST_TEST_THREADS="$(nproc)" test_with "${optimised[@]}" "${@:3}"
}

# The member's tests depend on the member itself, for its features. `cargo rustc` leaves that second copy unoptimised.
build_member_simulator() {
    local optimised program
    mapfile -t optimised < <(optimising raftring raft raft-proto)
    program=$(cargo rustc --locked --package raftring-member --features simulator --lib --profile test "${optimised[@]}" \
        --message-format json-render-diagnostics -- -C opt-level=2 | sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
    [ -n "$program" ] && cp --remove-destination "$program" "$target/member-simulator"
}

run_member_simulator() {
    env --chdir member "$target/member-simulator" --include-ignored "$@"
}

# simulate_members <what> <seeds in CI> <seeds with --all> <filters...>
simulate_members() {
    local left_out=()
    [ "$RAFTRING_SIM_BRIEF" = 0 ] || left_out=(--skip each_rule_that_is_switched_off --skip survives_each_mishap)
    step "simulator of $1" with RAFTRING_SIM_SEEDS=$((all ? $3 : $2)) run_member_simulator "${@:4}" "${left_out[@]}"
}

step_member_simulator() {
    step "building the member's simulator" build_member_simulator || return
    # CI leaves them out by design, so this is no `skip`, which would fail there.
    [ "$RAFTRING_SIM_BRIEF" = 0 ] ||
        echo "SKIPPED: the member's sweeps of mishaps, and its four searches for switched-off rules: --all runs them" >>"$RAFTRING_SKIPPED_FILE"
    step "properties of the member" run_member_simulator --skip sim::
    simulate_members members 100 2000 sim:: --skip sim::shards:: --skip ::late::
    simulate_members shards 40 2000 sim::shards:: --skip ::repairs:: --skip ::verdicts:: --skip ::late:: --skip ::outages::
    simulate_members repairs 20 2000 sim::shards::repairs:: sim::shards::verdicts::
    simulate_members "late members" 5 1000 ::late::
    simulate_members outages 5 200 ::outages::
}

step_simulations() {
    local protocol=(--package raftring --features "test-support tokio zstd raft-rs-any-codec raft/protobuf-codec")
    protocol+=(--test raft_rs --test sim -- --include-ignored)
    simulate "groups of raft-rs" RAFTRING_SIM_SEEDS=300 "${protocol[@]}" groups::groups_survive
    simulate "power cuts" RAFTRING_SIM_SEEDS=2000 "${protocol[@]}" power_cuts::saves_in_the_background
    simulate "streams and links" RAFTRING_SIM_SEEDS=5000 "${protocol[@]}" every_kind_of_fault
    simulate "more random messages for raft-rs" PROPTEST_CASES=20000 "${protocol[@]}" properties:: nodes::
}

# These builds run for half a minute, so they need not be the fastest.
quickly_built=(CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16)

# The flag changes every crate, so the models have a target directory of their own.
step_models() {
    step "loom models" with "${quickly_built[@]}" RUSTFLAGS="--cfg loom" with_clippy \
        cargo test --package raftring --release --no-default-features --locked --lib --target-dir "$target/loom" \
        --config 'profile.release.package."*".opt-level=0' --config profile.release.package.loom.opt-level=2 \
        --config profile.release.package.generator.opt-level=2 models::
}

# These steps have passed in these commits with the seeds of CI, so CI runs each only if its code differs from that.
models_passed_in=9fc30c26
member_simulator_passed_in=3f6b36f1

# is_due <commit> <paths...>
is_due() {
    [ "$all" = 1 ] || ! git diff --quiet "$1" -- "${@:2}"
}

step_changed_code() {
    ! is_due "$member_simulator_passed_in" member/src || step_member_simulator
    ! is_due "$models_passed_in" src/sync src/buf src/primitives.rs src/models.rs || step_models
}

# simulate_exhaustively <what> <seeds> <filters...>
simulate_exhaustively() {
    step "$1, $2 seeds" with "${quickly_built[@]}" RAFTRING_SIM_SEEDS="$2" cargo test --package raftring --release \
        --features test-support,tokio,zstd --locked --test sim -- --ignored --nocapture "${@:3}"
}

step_exhaustive() {
    # A run with twins takes a third of a second.
    simulate_exhaustively "simulator of twins" 1000 one_process_speaks
    simulate_exhaustively simulator 10000 --skip one_process_speaks
}
