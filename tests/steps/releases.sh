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
    has_protoc && unpack_release 3fb1af7 || return
    step "raft server of 3fb1af7" with RUSTC_WORKSPACE_WRAPPER= CARGO_PROFILE_DEV_DEBUG=false \
        cargo build --manifest-path "$source/Cargo.toml" --package raft_server --locked --target-dir "$source/target"
    export RAFTRING_RELEASED_SERVER=$source/target/debug/raft_server
}

# Builds two of today's test programs against 0.2.0, 0.3.0 and 0.4.0, and the raftring-ctl of 0.4.0. The programs join the
# workspace of the latest release, so that the dependencies are built once.
step_build_release() {
    local workspace=$target/released/a152860e/member
    unpack_release a152860e && unpack_release bc0ce962 && unpack_release 03b039b || return
    add_programs "$workspace" 03b039b server.rs
    add_programs "$workspace" bc0ce962 server_0_3.rs
    add_programs "$workspace" a152860e server_0_4.rs
    sed -i 's|^members = .*|members = ["ctl", "programs/*"]|' "$workspace/Cargo.toml"
    step "programs of earlier releases" with RUSTC_WORKSPACE_WRAPPER= cargo build --manifest-path "$workspace/Cargo.toml" \
        --package raftring-ctl --package 'programs-*' --target-dir "$target/released/target" &&
        cp "$(released_programs)"/{raftring-ctl,released_ctl_a152860e}
}

# add_programs <workspace> <commit> <the member's main file>
add_programs() {
    local package=$1/programs/$2 source=$target/released/$2
    mkdir -p "$package/src/bin/released_member_$2"
    cp -p tests/transport/rolling_upgrade/echo.rs "$package/src/bin/released_echo_$2.rs"
    cp -p member/tests/upgrade/server*.rs "$package/src/bin/released_member_$2/"
    cp -p "member/tests/upgrade/$3" "$package/src/bin/released_member_$2/main.rs"
    cat >"$package/Cargo.toml" <<MANIFEST
[package]
name = "programs-$2"
edition = "2024"

[dependencies]
bytes = "1"
raftring = { path = "$source" }
raftring-member = { path = "$source/member", features = ["tls-ring"] }
MANIFEST
}

released_programs() {
    echo "$target/released/target/debug"
}

# with_release <command...>: the tests of upgrades are among the long ones. They skip without these programs.
with_release() {
    with RAFTRING_RELEASED_PROGRAMS="$(released_programs)" "$@"
}

# Only the upgrades. `--long` does not need this step.
step_upgrades() {
    step_build_release && build_tests --examples || return
    step "upgrade of the transport" with_release test_all --test transport -- --include-ignored rolling_upgrade::
    step "upgrades of raftring-member and raftring-ctl" with_release test_all --test upgrade --test ctl -- --ignored
}
