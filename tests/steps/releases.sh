# Rolling upgrades: programs built from earlier releases run beside today's.

# unpack_release <commit>: puts its sources into $target/released/<commit>.
unpack_release() {
    local source=$target/released/$1
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        skip "rolling upgrades from $1: this checkout does not have that commit (git fetch --unshallow)"
        return 1
    fi
    mkdir -p "$source" && git archive "$1" | tar -x -C "$source"
}

# The raft server of the first release has its own target directory, because today's has the same name.
step_build_first_release() {
    local source=$target/released/3fb1af7
    has_raft_rs && unpack_release 3fb1af7 || return
    step "raft server of 3fb1af7" with RUSTC_WORKSPACE_WRAPPER= cargo build --manifest-path "$source/Cargo.toml" \
        --package raft_server --locked --target-dir "$source/target"
    export RAFTRING_RELEASED_SERVER=$source/target/debug/raft_server
}

# Builds two of today's test programs against 03b039b, as examples of its raftring-member. With today's lock file and target
# directory, the dependencies are those that were built for today's member.
step_build_release() {
    local source=$target/released/03b039b
    rm -f "$target"/debug/examples/released_{echo,member}
    unpack_release 03b039b || return
    # Otherwise cargo takes it for a part of the checkout around it.
    echo "[workspace]" >>"$source/member/Cargo.toml"
    cp member/Cargo.lock "$source/member/"
    cp tests/transport/rolling_upgrade/echo.rs "$source/member/examples/released_echo.rs"
    cp member/tests/upgrade/server.rs "$source/member/examples/released_member.rs"
    step "programs of 03b039b" with RUSTC_WORKSPACE_WRAPPER= cargo build --manifest-path "$source/member/Cargo.toml" \
        --features tls-ring --example released_echo --example released_member
}

# with_release <command...>: the tests of upgrades are among the long ones. They skip without these programs.
with_release() {
    local programs=$target/debug/examples variables=()
    [ ! -x "$programs/released_echo" ] ||
        variables=(RAFTRING_RELEASED_ECHO="$programs/released_echo" RAFTRING_RELEASED_MEMBER="$programs/released_member")
    with "${variables[@]}" "$@"
}

# Only the upgrades. `--long` does not need this step.
step_upgrades() {
    step_build_release || return
    step "upgrade of the transport" with_release test_all --test transport rolling_upgrade:: -- --include-ignored
    build_member_examples && step "upgrade of raftring-member" with_release test_member --test upgrade -- --ignored
}
