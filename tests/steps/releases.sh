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

# Builds two of today's test programs against 03b039b, 0.3.0 and 0.4.0, as examples of their raftring-member, and the
# raftring-ctl of 0.4.0.
step_build_release() {
    local status=0
    rm -f "$target"/debug/examples/released_{echo,member,ctl}_*
    build_programs_of 03b039b server.rs --features tls-ring || status=1
    build_programs_of bc0ce962 server_0_3.rs --package raftring-member --package raftring-service --features tls-ring,tracing || status=1
    build_programs_of a152860e server_0_4.rs --package raftring-member --package raftring-service --package raftring-ctl \
        --features tls-ring,tracing,serde || status=1
    return $status
}

# build_programs_of <commit> <the member's main file> <cargo's arguments...>: with today's lock file and target
# directory, cargo reuses each dependency that it has built with the same features for today's member.
build_programs_of() {
    local commit=$1 main=$2 source=$target/released/$1/member
    shift 2
    unpack_release "$commit" || return
    # Otherwise cargo takes it for a part of the checkout around it.
    grep -qxF "[workspace]" "$source/Cargo.toml" || echo "[workspace]" >>"$source/Cargo.toml"
    cp member/Cargo.lock "$source/"
    cp tests/transport/rolling_upgrade/echo.rs "$source/examples/released_echo_$commit.rs"
    mkdir -p "$source/examples/released_member_$commit"
    cp member/tests/upgrade/server*.rs "$source/examples/released_member_$commit/"
    cp "member/tests/upgrade/$main" "$source/examples/released_member_$commit/main.rs"
    local programs=(--example "released_echo_$commit" --example "released_member_$commit")
    if [ -d "$source/ctl" ]; then
        # It is built as an example, because its binary would replace today's.
        mkdir -p "$source/ctl/examples"
        cp -pRT "$source/ctl/src" "$source/ctl/examples/released_ctl_$commit"
        programs+=(--example "released_ctl_$commit")
    fi
    step "programs of $commit" with RUSTC_WORKSPACE_WRAPPER= cargo build --manifest-path "$source/Cargo.toml" "$@" "${programs[@]}"
}

# with_release <command...>: the tests of upgrades are among the long ones. They skip without these programs.
with_release() {
    with RAFTRING_RELEASED_PROGRAMS="$target/debug/examples" "$@"
}

# Only the upgrades. `--long` does not need this step.
step_upgrades() {
    step_build_release || return
    step "upgrade of the transport" with_release test_all --test transport rolling_upgrade:: -- --include-ignored
    build_member_examples && step "upgrade of raftring-member" with_release test_member --test upgrade -- --ignored
    step "raftring-ctl with members and files of earlier releases" with_release test_member --test ctl -- --ignored
}
