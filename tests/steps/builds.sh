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
