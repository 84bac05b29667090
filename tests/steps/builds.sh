# Steps that compile what no test builds.

step_format() {
    component rustfmt fmt || return
    local workspace
    for workspace in . member tests/fuzz; do
        step "format of $workspace" cargo fmt --manifest-path "$workspace/Cargo.toml" --all --check
    done
}

# check <what> <cargo's arguments...>: compiles and lints, without generating code.
check() {
    step "$1" without_warnings cargo check "${@:2}"
}

step_features() {
    check "tests without a runtime" --locked --no-default-features --features test-support --all-targets
    check "protocol without a runtime" --locked --no-default-features
    check "default features" --locked
    check "tests with default features" --locked --test transport --test process
}

step_member_features() {
    check "raftring-member and its benchmark" "${member[@]}" --workspace --features tls-ring,tracing
    ! has_raft_rs || check "raftring-member with prost and aws-lc" "${member[@]}" --no-default-features --features prost-codec,tls
}

step_rustdoc() {
    local doc=(with RUSTDOCFLAGS="-D warnings" cargo doc --no-deps)
    step "rustdoc" "${doc[@]}" "${everything[@]}" --locked
    step "rustdoc of raftring-member" "${doc[@]}" "${member[@]}" --workspace --features tls-ring,tracing
}

# With `--target` the flag is not passed to build scripts and macros, which are therefore not built again.
step_models() {
    step "loom models" with RUSTFLAGS="--cfg loom" without_warnings cargo check --locked --no-default-features --lib \
        --profile test --target "$host"
}

# A check links nothing, so libFuzzer need not be built.
step_fuzz_targets() {
    step "fuzz targets" with CUSTOM_LIBFUZZER_PATH="$target/libfuzzer.a" CARGO_PROFILE_DEV_DEBUG=false \
        without_warnings cargo check --manifest-path tests/fuzz/Cargo.toml --locked
}

test_go() (
    cd "$1" && ! gofmt -l . | grep . && go vet ./... && go test ./...
)

# The parts of the benchmarks that are not written in Rust.
step_go() {
    local module
    step "perf/slow_sync.c" cc -Wall -Werror -fsyntax-only perf/slow_sync.c
    if ! command -v go >/dev/null; then
        skip "the Go programs in perf/rivals: Go is not installed"
        return
    fi
    for module in perf/rivals/*/go.mod; do
        # Compiling dragonboat takes two minutes of CPU time, so only `--all` vets it.
        [[ $all = 1 || $module != */go-libraries/* ]] || continue
        step "${module%/go.mod}" test_go "${module%/go.mod}"
    done
}

step_dependencies() {
    if ! command -v cargo-deny >/dev/null; then
        skip "cargo-deny: not installed; tests/tidy checks the pins of deny.toml anyway"
        return
    fi
    local workspace
    for workspace in . member; do
        step "dependencies of $workspace" cargo deny --manifest-path "$workspace/Cargo.toml" --workspace check --config deny.toml
    done
}
