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
    check "raftring-member and its benchmark" "${member[@]}" --workspace --features tls-ring,tracing,serde
    ! has_raft_rs || check "raftring-member with prost and aws-lc" "${member[@]}" --no-default-features --features prost-codec,tls
}

step_rustdoc() {
    local doc=(with RUSTDOCFLAGS="-D warnings" cargo doc --no-deps)
    step "rustdoc" "${doc[@]}" "${everything[@]}" --locked
    step "rustdoc of raftring-member" "${doc[@]}" "${member[@]}" --workspace --features tls-ring,tracing,serde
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
        step "${module%/go.mod}" test_go "${module%/go.mod}"
    done
}

# with_rust <version> <command...>: installs that toolchain first, if it is missing.
with_rust() {
    if command -v micromamba >/dev/null; then
        from_conda_forge "rust-$1" "rust=$1" || return
        PATH=$target/tools/rust-$1/bin:$PATH "${@:2}"
    else
        rustup run "$1" true 2>/dev/null || rustup toolchain install "$1" --profile minimal --no-self-update || return
        rustup run "$1" "${@:2}"
    fi
}

# check_rust_version <manifest> <cargo's arguments...>: compiles with the `rust-version` of that workspace.
check_rust_version() {
    local version
    version=$(sed -n 's/^rust-version = "\(.*\)"$/\1.0/p' "$1")
    if ! with_rust "$version" rustc --version; then
        skip "Rust $version: neither micromamba nor rustup could install it"
        return
    fi
    step "Rust $version: $1" with RUSTC_WORKSPACE_WRAPPER= with_rust "$version" \
        cargo check --manifest-path "$1" --locked --lib --bins --target-dir "$target/rust-version" "${@:2}"
}

# The published crates. Tests, examples and benchmarks may need a later compiler.
step_rust_version() {
    ! has_raft_rs || check_rust_version Cargo.toml --all-features \
        --package raftring --package raftring-openraft --package raftring-openraft-09 --package raftring-openraft-shared
    check_rust_version member/Cargo.toml --package raftring-member --package raftring-ctl --features tls-ring,tracing,serde
}

# deny <workspace> <checks...>
deny() {
    step "dependencies of $1" cargo deny --manifest-path "$1/Cargo.toml" --workspace --locked check --config deny.toml \
        --allow unused-wrapper --allow license-not-encountered --allow license-exception-not-encountered "${@:2}"
}

step_dependencies() (
    if ! conda_program cargo-deny 0.19.0 && ! command -v cargo-deny >/dev/null; then
        skip "dependencies: no cargo-deny (cargo install --locked cargo-deny)"
        return
    fi
    local checks=(bans licenses sources)
    # A new advisory would fail a change that has nothing to do with it.
    [ "$all" = 0 ] || checks+=(advisories)
    deny . "${checks[@]}"
    deny member "${checks[@]}"
    # The fuzz targets are not distributed.
    deny tests/fuzz bans sources
)
