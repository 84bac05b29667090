# Rolling upgrades: programs built from earlier releases run beside today's.

# The tests that need a real build of a release before 0.4.0. Only the step `old_upgrades` runs them.
old_upgrades=(before_0_4:: upgrades::members_of_the_release)
without_old_upgrades=(--skip "${old_upgrades[0]}" --skip "${old_upgrades[1]}")

# The commit of 0.5.0. The programs of all releases join its workspace, so that they share their dependencies.
latest_release=23462f7c

# unpack_release <commit>: puts its sources into $target/released/<commit>.
unpack_release() {
    local source=$target/released/$1
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        skip "rolling upgrades from $1: this checkout does not have that commit (git fetch --unshallow)"
        return 1
    fi
    mkdir -p "$source" && git archive "$1" | tar -x -C "$source"
}

# add_programs <commit> <the member's main file>: adds a package that builds two of today's test programs against that release.
add_programs() {
    local source=$target/released/$1 package=$target/released/$latest_release/programs/$1
    unpack_release "$1" && mkdir -p "$package" || return
    cat >"$package/Cargo.toml" <<MANIFEST
[package]
name = "programs-$1"
edition = "2024"

[[example]]
name = "released_echo_$1"
path = "$PWD/tests/transport/rolling_upgrade/echo.rs"

[[example]]
name = "released_member_$1"
path = "$PWD/$2"

[dependencies]
bytes = "1"
raftring = { path = "$source" }
raftring-member = { path = "$source/member", features = ["tls-ring"] }
MANIFEST
}

# add_ctl <commit>: adds the raftring-ctl of that release to the package of `add_programs`.
add_ctl() {
    local source=$target/released/$1/member/ctl
    cat >>"$target/released/$latest_release/programs/$1/Cargo.toml" <<MANIFEST
$(sed -n '/^\[dependencies\]/,/^$/p' "$source/Cargo.toml" | grep -v -e '^\[' -e '^raftring')

[[example]]
name = "released_ctl_$1"
path = "$source/src/main.rs"
MANIFEST
}

# Builds the packages of `add_programs`, and the raftring-ctl and the Redis example of the latest release.
#
# The build has today's lock file, intermediate files and features, so it compiles hardly any dependency again.
# The wrapper changes the hashes of the release's own crates, whose files would otherwise replace those of today's crates.
build_programs() {
    local manifest=$target/released/$latest_release/Cargo.toml built=$target/released/target/debug
    cp Cargo.lock "$(dirname "$manifest")/"
    sed -i 's|^members = \[$|members = ["programs/*",|' "$manifest"
    step "programs of earlier releases" with CARGO_BUILD_BUILD_DIR="$target" RUSTC_WORKSPACE_WRAPPER="$(command -v env)" \
        cargo build --manifest-path "$manifest" --target-dir "$target/released/target" "${everything[@]}" \
        --example 'released_*' --bin raftring-ctl --bin raftring-redis &&
        ln -f "$built/raftring-ctl" "$(released_programs)/released_ctl_$latest_release" &&
        ln -f "$built/raftring-redis" "$(released_programs)/released_redis_$latest_release"
}

add_recent_programs() {
    rm -rf "$target/released/$latest_release/programs"
    add_programs "$latest_release" member/ctl/examples/released_server.rs &&
        add_programs a152860e member/tests/upgrade/server_0_4.rs &&
        add_ctl a152860e
}

# Builds the programs of 0.4.0 and 0.5.0.
step_build_release() {
    add_recent_programs && build_programs
}

released_programs() {
    echo "$target/released/target/debug/examples"
}

# with_release <command...>: the tests of upgrades are among the long ones. They skip without these programs.
with_release() {
    with RAFTRING_RELEASED_PROGRAMS="$(released_programs)" "$@"
}

# Only the upgrades from 0.4.0 and 0.5.0. `--long` does not need this step.
step_upgrades() {
    step_build_release && build_tests --examples || return
    step "upgrade of the transport" with_release test_all --test transport -- --include-ignored rolling_upgrade:: \
        "${without_old_upgrades[@]}"
    step "upgrades of raftring-member and raftring-ctl" with_release test_all --test upgrade -- --ignored "${without_old_upgrades[@]}"
    step "files of earlier releases, and upgrades of the Redis example" with_release test_all --test ctl --test redis -- \
        --ignored released "${without_old_upgrades[@]}"
}

# The raft server of the first release has its own target directory, because today's has the same name.
step_build_first_release() {
    local source=$target/released/3fb1af7
    has_protoc && unpack_release 3fb1af7 || return
    step "raft server of 3fb1af7" with RUSTC_WORKSPACE_WRAPPER= CARGO_PROFILE_DEV_DEBUG=false \
        cargo build --manifest-path "$source/Cargo.toml" --package raft_server --locked --target-dir "$source/target"
    export RAFTRING_RELEASED_SERVER=$source/target/debug/raft_server
}

# Builds the programs of 0.2.0 and 0.3.0 too.
step_build_old_releases() {
    add_recent_programs &&
        add_programs bc0ce962 member/tests/upgrade/server_0_3.rs &&
        add_programs 03b039b member/tests/upgrade/server.rs &&
        build_programs
}

# The upgrades from the releases before 0.4.0. `--all` has this step.
step_old_upgrades() {
    step_build_first_release
    step_build_old_releases && build_tests --examples || return
    step "upgrades from releases before 0.4.0" with RUST_TEST_THREADS="${RUST_TEST_THREADS:-3}" with_release \
        test_all --test transport --test upgrade --test ctl --test cluster -- --ignored "${old_upgrades[@]}"
}
