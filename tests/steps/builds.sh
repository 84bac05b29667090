# Steps that compile what no test builds.

step_format() {
    component rustfmt fmt || return
    step "format" cargo fmt --all --check
    step "format of the fuzz targets" cargo fmt --manifest-path tests/fuzz/Cargo.toml --check
}

# with_clippy <cargo command...>: clippy compiles the workspace's packages, so the command also lints them.
with_clippy() {
    with RUSTC_WORKSPACE_WRAPPER="$(command -v clippy-driver)" without_warnings "$@"
}

# without_clippy <command...>: for a build of code that another step lints.
without_clippy() {
    with RUSTC_WORKSPACE_WRAPPER= "$@"
}

# check <what> <cargo's arguments...>: compiles and lints, without generating code.
check() {
    component clippy clippy && step "$1" with_clippy cargo check --locked "${@:2}"
}

# What docs.rs shows, with raft-rs's default codec.
documented_features=raftring/tokio,disk,prometheus,tls-ring,tracing,zstd,raftring-member/serde
engine_features=raftring-engines/openraft,raftring-engines/raft-rs
checked_features=$documented_features,test-support,simulator,raftring-member-load/spread,$engine_features

step_lints() {
    local packages=("${everything[@]}" --features "$checked_features")
    if [[ ${RUSTC_WORKSPACE_WRAPPER-} = */clippy-driver ]]; then
        # `.ci/run` builds with clippy, so only what no test builds is left.
        step "lints of the benchmarks" without_warnings cargo build --locked --bench '*'
        check "lints of the unpublished packages" "${unpublished[@]}" --features "$engine_features" --all-targets
    else
        check "lints" "${packages[@]}" --all-targets
        check "lints of the long tests" "${packages[@]}" "${long_binaries[@]}"
    fi
    RUSTFLAGS="--cfg loom" check "lints of the loom models" --package raftring --no-default-features --lib --profile test \
        --target-dir "$target/loom"
    [ "$all" = 0 ] || check "all packages with their default features" --workspace --all-targets
}

step_features() {
    check "protocol without a runtime" --package raftring --no-default-features
    [ "$all" = 1 ] || return 0
    check "tests without a runtime" --package raftring --no-default-features --features test-support --all-targets
    check "default features" --package raftring --lib --test transport --test process
}

# document <cargo's arguments...>
document() {
    RUSTDOCFLAGS="-D warnings" cargo doc --no-deps --locked --lib "$@" && ! dead_links | grep .
}

# rustdoc leaves a link to a hidden item as it is written, without a warning. The blanket implementations are not our text.
# The other crates link to their dependencies, which are not rendered here.
dead_links() {
    find "$CARGO_TARGET_DIR"/doc/raftring -name '*.html' -exec awk '
        { is_last = sub(/id="blanket-implementations".*/, "") }
        match($0, /href="[A-Za-z][A-Za-z_:]*"|\[<code>[^<]*<\/code>\]/) { print FILENAME ": dead link " substr($0, RSTART, RLENGTH) }
        is_last { nextfile }' {} +
}

step_rustdoc() {
    component clippy clippy && step "rustdoc" with_clippy document "${published[@]/#/--package=}" --features "$documented_features"
}

# A check links nothing, so libFuzzer need not be built.
step_fuzz_targets() {
    step "fuzz targets" with CUSTOM_LIBFUZZER_PATH="$target/libfuzzer.a" CARGO_PROFILE_DEV_DEBUG=false \
        with_clippy cargo check --manifest-path tests/fuzz/Cargo.toml --locked
}

test_go() (
    cd "$1" && ! gofmt -l . | grep . && go vet ./... && go test ./...
)

# The parts of the benchmarks that are not written in Rust.
step_go() {
    local module
    step "perf/slow_sync.c" cc -Wall -Werror -fsyntax-only perf/slow_sync.c
    if ! command -v go >/dev/null; then
        skip "the baselines in Go: Go is not installed"
        return
    fi
    for module in {perf/rivals,member/benches}/*/go.mod; do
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
        PATH=$(rustup run "$1" rustc --print sysroot)/bin:$PATH "${@:2}"
    fi
}

oldest_rust() {
    sed -n 's/^rust-version = "\(.*\)"$/\1.0/p' Cargo.toml
}

# The published crates. Tests, examples and benchmarks may need a later compiler.
step_rust_version() {
    local version
    version=$(oldest_rust)
    if ! with_rust "$version" rustc --version; then
        skip "Rust $version: neither micromamba nor rustup could install it"
        return
    fi
    local oldest=(without_clippy with CARGO_TARGET_DIR="$target/rust-version" with_rust "$version")
    local check=("${oldest[@]}" cargo check --locked)
    local packages=("${published[@]/#/--package=}" --features "$documented_features")
    # The two releases of openraft would double the time.
    [ "$all" = 1 ] || packages=(--package=raftring{,-member,-ctl} --features "${documented_features/,disk/}")
    step "Rust $version" "${check[@]}" "${packages[@]}"
    # This rustdoc reuses that check. The step `rustdoc` would check all dependencies again.
    step "rustdoc of Rust $version" "${oldest[@]}" document "${packages[@]}"
    [ "$all" = 1 ] && has_protoc || return 0
    step "Rust $version with prost and aws-lc" "${check[@]}" --package raftring --features raft-rs,tls
}

# Static programs take musl. Where rustup lacks that target, the standard library is compiled from conda-forge's sources.
step_musl() {
    local version musl=${host%-gnu}-musl
    local check=(cargo check --locked --package raftring --package raftring-member --target "$musl")
    version=$(oldest_rust)
    if timeout 300 rustup target add "$musl"; then
        step "musl" "${check[@]}"
    elif from_conda_forge rust-src "rust=$version" "rust-src=$version"; then
        step "musl" with RUSTC_BOOTSTRAP=1 PATH="$target/tools/rust-src/bin:$PATH" \
            "${check[@]}" -Zbuild-std --target-dir "$target/rust-version"
    else
        skip "musl: neither rustup nor micromamba could install its standard library"
    fi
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
    if [ "$all" = 1 ]; then
        if cargo deny fetch db; then
            checks+=(advisories)
        else
            skip "the advisories of dependencies: their database cannot be fetched"
        fi
    fi
    deny . "${checks[@]}"
    # The fuzz targets are not distributed.
    deny tests/fuzz bans sources
)
