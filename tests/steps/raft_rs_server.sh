# The example server on raft-rs. It needs raft-rs's other codec, so it has its own build.

raft_rs_server=examples/raft_rs_on_tokio

# test_raft_rs_server <cargo's arguments...>
test_raft_rs_server() {
    cargo test --manifest-path "$raft_rs_server/Cargo.toml" --locked --test cluster "$@"
}

step_raft_rs_server() {
    has_protoc || return 0
    step "format of the raft-rs server" cargo fmt --manifest-path "$raft_rs_server/Cargo.toml" --check
    step "the raft-rs server" with RUST_TEST_THREADS="${RUST_TEST_THREADS:-4}" test_raft_rs_server
}

step_raft_rs_large_state() {
    has_protoc || return 0
    step "the raft-rs server with a large state" test_raft_rs_server --release -- --ignored large:: --test-threads 1
}

step_raft_rs_upgrade() {
    has_protoc && unpack_release "$latest_release" || return 0
    step "the raft-rs server of the latest release" as_released with CARGO_BUILD_BUILD_DIR="$target" RUSTC_WORKSPACE_WRAPPER="$(command -v env)" \
        cargo build --manifest-path "$target/released/$latest_release/$raft_rs_server/Cargo.toml" --target-dir "$target/released/target" || return
    step "upgrade of the raft-rs server" with_release test_raft_rs_server -- --ignored rolling_upgrade::
}

# follow_raft_rs_readme <directory>: runs the commands of the README there, beside a clone. The last one prints the value.
follow_raft_rs_readme() {
    local commands
    # shellcheck disable=SC2016 # The backticks are those of Markdown.
    commands=$(sed -n '/^```sh/,/^```/p' "$raft_rs_server/README.md" | sed -e '/^```/d' -e "s|<repository>|file://$1/raftring|")
    git clone --quiet . "$1/raftring" && cd "$1" || return
    env --unset CARGO_TARGET_DIR bash -ec "trap 'kill \$(jobs -p)' EXIT; $commands" | grep -x blue
}

# The copy has the last commit, and listens at the ports of the README.
step_raft_rs_copy() {
    has_protoc || return 0
    step "a copy of the raft-rs server" without_clippy follow_raft_rs_readme "$logs/raft-rs-copy"
}

# It shares its build with `step_raft_rs_server`. `--all` runs more seeds.
step_raft_rs_faults() {
    has_protoc || return 0
    [ "$(id -u)" != 0 ] || need nft nftables
    step "the raft-rs server under faults" run_raft_rs_faults
}

# The script exits with 77 if this machine cannot run it, and says why.
run_raft_rs_faults() {
    local seeds=(ci)
    [ "$all" = 0 ] || seeds=(1..21)
    member/faults/raft_rs.sh "${seeds[@]}" && return
    [ $? = 77 ] && skip "the raft-rs server under faults: member/faults/raft_rs.sh names what this machine lacks"
}
