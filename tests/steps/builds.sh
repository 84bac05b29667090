# Steps that compile what no test builds.

step_format() {
    component rustfmt fmt || return
    step "format" cargo fmt --all --check
    step "format of the fuzz targets" cargo fmt --manifest-path tests/fuzz/Cargo.toml --check
}

# with_clippy <cargo command...>: clippy compiles the workspace's packages, so the command also lints them.
with_clippy() {
    with RUSTC_WORKSPACE_WRAPPER="$(command -v clippy-driver)" CARGO_BUILD_WARNINGS=deny "$@"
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
documented_features=raftring/tokio,raftring/tracing,disk,prometheus,tls-ring,zstd,raftring-member/serde,raftring-member/tracing
engine_features=raftring-engines/openraft,raftring-engines/raft-rs
checked_features=$documented_features,test-support,simulator,$engine_features

step_lints() {
    local packages=("${everything[@]}" --features "$checked_features")
    if [[ ${RUSTC_WORKSPACE_WRAPPER-} = */clippy-driver ]]; then
        # `.ci/run` builds with clippy, so only what no test builds is left.
        step "lints of the benchmarks" cargo build --locked --bench '*'
        check "lints of the unpublished packages" "${unpublished[@]}" --features "$engine_features" --all-targets
    else
        check "lints" "${packages[@]}" --all-targets
        check "lints of the long tests" "${packages[@]}" "${long_binaries[@]}"
    fi
    [ "$all" = 0 ] || check "all packages with their default features" --workspace --all-targets
}

step_features() {
    check "protocol without a runtime" --package raftring --no-default-features
    [ "$all" = 1 ] || return 0
    check "tests without a runtime" --package raftring --no-default-features --features test-support --all-targets
    check "default features" --package raftring --features test-support --lib --test transport --test process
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
    if ! command -v go >/dev/null; then
        skip "the baselines in Go: Go is not installed"
        return
    fi
    for module in {perf/rivals,member/benches}/*/go.mod; do
        step "${module%/go.mod}" test_go "${module%/go.mod}"
    done
}

step_aeron() {
    if ! command -v mvn >/dev/null || ! javac --release 25 --version >/dev/null 2>&1; then
        skip "the baseline Aeron: JDK 25 or Maven is not installed"
        return
    fi
    step "build of the baseline Aeron" perf/rivals/aeron/build.sh "$target/debug/aeron" || return
    step "the baseline Aeron" perf/rivals/aeron/test.sh "$target/debug/aeron"
}

# Only in its directory does cargo link the installed libzmq.
test_zeromq() (
    cd perf/rivals/zeromq &&
        cargo clippy --locked --features libzmq --all-targets -- -D warnings &&
        cargo test --locked --features libzmq
)

has_libzmq() {
    echo '#include <zmq.h>' | cc -E - >/dev/null 2>&1
}

step_zeromq() {
    has_libzmq || install libzmq3-dev
    if ! has_libzmq; then
        skip "the baseline ZeroMQ: no libzmq (Debian: apt-get install libzmq3-dev)"
        return
    fi
    step "the baseline ZeroMQ" test_zeromq
}

# Static programs take musl.
step_musl() {
    local musl=${host%-gnu}-musl
    # ring, which the member has by default, is partly in C.
    if need musl-gcc musl-tools && timeout 300 rustup target add "$musl"; then
        step "musl" cargo check --locked --package raftring --package raftring-member --target "$musl"
    else
        skip "musl: no musl-gcc, or rustup could not install its standard library"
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
