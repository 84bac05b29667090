# Steps that explore many runs without real I/O: the simulators, and the loom models.

# simulate <what> <variable=value> <test_with's arguments...>: only what the simulators spend their time in is optimised, and
# assertions stay on.
simulate() {
    local package optimised=()
    for package in raftring-member raftring raft raft-proto; do
        optimised+=(--config "profile.dev.package.$package.opt-level=2")
    done
    step "$1" with "$2" RUSTC_WORKSPACE_WRAPPER= RUST_TEST_THREADS="$(nproc)" \
        test_with "${optimised[@]}" "${@:3}"
}

step_member_simulator() {
    local member=(--package raftring-member --lib -- --include-ignored)
    simulate "simulator of members" RAFTRING_SIM_SEEDS=$((all ? 2000 : 500)) "${member[@]}" sim:: --skip sim::shards:: --skip ::late::
    simulate "simulator of shards" RAFTRING_SIM_SEEDS=$((all ? 2000 : 100)) "${member[@]}" sim::shards:: --skip ::repairs:: --skip ::late::
    simulate "simulator of repairs" RAFTRING_SIM_SEEDS=$((all ? 2000 : 40)) "${member[@]}" sim::shards::repairs::
    simulate "simulator of late members" RAFTRING_SIM_SEEDS=$((all ? 2000 : 20)) "${member[@]}" ::late::
}

step_simulations() {
    local protocol=(--package raftring --no-default-features --features "test-support raft-rs-any-codec raft/protobuf-codec")
    protocol+=(--test raft_rs --test sim --)
    simulate "groups of raft-rs" RAFTRING_SIM_SEEDS=300 "${protocol[@]}" groups::groups_survive
    simulate "power cuts, streams and links" RAFTRING_SIM_SEEDS=2000 "${protocol[@]}" \
        power_cuts::saves_in_the_background every_fault_of_the_wire
    simulate "more random messages for raft-rs" PROPTEST_CASES=20000 "${protocol[@]}" properties:: nodes::
}

# These builds run for half a minute, so they need not be the fastest.
quickly_built=(CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16)

# The flag changes every crate, so the models have a target directory of their own.
step_models() {
    step "loom models" with "${quickly_built[@]}" RUSTFLAGS="--cfg loom" without_warnings \
        cargo test --package raftring --release --no-default-features --locked --lib --target-dir "$target/loom" \
        --config 'profile.release.package."*".opt-level=0' --config profile.release.package.loom.opt-level=2 \
        --config profile.release.package.generator.opt-level=2 models::
}

step_exhaustive() {
    step "simulator, 10,000 seeds" with "${quickly_built[@]}" cargo test --package raftring --release \
        --no-default-features --features test-support --locked --test sim -- --nocapture
}
