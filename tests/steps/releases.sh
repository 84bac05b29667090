# Rolling upgrades: programs built from the latest release run beside today's.

# The commit of 0.10.0.
latest_release=21310f7e

# unpack_release <commit>: puts its sources into $target/released/<commit>.
unpack_release() {
    local source=$target/released/$1
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        skip "rolling upgrades from $1: this checkout does not have that commit (git fetch --unshallow)"
        return 1
    fi
    mkdir -p "$source" && git archive "$1" | tar -x -C "$source"
}

# as_released <command...>: the release was written for an earlier compiler, so its warnings do not count.
as_released() {
    with CARGO_BUILD_WARNINGS=allow "$@"
}

# Prints the manifest of the test programs that are built both against the release and against today's crates.
test_programs_manifest() {
    cat <<MANIFEST
[package]
name = "test-programs"
edition = "2024"

[[example]]
name = "upgrade_echo"
path = "$PWD/tests/transport/rolling_upgrade/echo.rs"

[[example]]
name = "upgrade_inputs"
path = "$PWD/tests/transport/rolling_upgrade/inputs.rs"

[[example]]
name = "upgrade_member"
path = "$PWD/member/tests/upgrade/server/main.rs"

[dependencies]
bytes.workspace = true
raftring = { workspace = true, features = ["zstd"] }
raftring-member.workspace = true
MANIFEST
}

# Unpacks the release, adds the test programs to its workspace, and gives it today's lock file and profiles.
#
# cargo keeps each locked version that the manifests of the release allow. So the release keeps its own major versions of libraries,
# whose formats the upgrades must cross.
prepare_release() {
    local source=$target/released/$latest_release
    unpack_release "$latest_release" || return
    mkdir -p "$source/test-programs"
    test_programs_manifest >"$source/test-programs/Cargo.toml"
    cp Cargo.lock "$source/"
    # Both manifests end with their profiles.
    sed -i -E -e 's/^(default-)?members = \[$/&"test-programs",/' -e '/^\[profile\./,$d' "$source/Cargo.toml"
    sed -n '/^\[profile\./,$p' Cargo.toml >>"$source/Cargo.toml"
}

# build_in_release <what> <cargo's arguments...>
#
# The build shares today's intermediate files. If it selects the same packages as a build of today's crates, the dependencies get
# the same features, and hardly any is compiled again. The wrapper changes the hashes of the release's own crates, whose files would
# otherwise replace those of today's crates.
build_in_release() {
    step "$1" as_released with CARGO_BUILD_BUILD_DIR="$target" RUSTC_WORKSPACE_WRAPPER="$(command -v env)" \
        cargo build --manifest-path "$target/released/$latest_release/Cargo.toml" --target-dir "$target/released/target" "${@:2}"
}

# Builds the programs that the tests of the published crates start.
step_build_release() {
    prepare_release && build_in_release "programs of the latest release" \
        --bin raftring-ctl --example={upgrade_echo,upgrade_inputs,upgrade_member,three_processes,member_09}
}

# Builds the servers too. With an example among the targets, cargo adds the features of the dev-dependencies, as for today's tests.
build_whole_release() {
    step_build_release && build_in_release "servers of the latest release" \
        "${unpublished[@]}" --bin={raftring-redis,raftring-service,raft_server} --example upgrade_echo
}

# with_release <command...>: the tests of upgrades are among the long ones. They skip without these programs.
with_release() {
    with RAFTRING_RELEASED_PROGRAMS="$target/released/target/debug" "$@"
}

# Only the upgrades. The steps `long_tests` and `unpublished` have them too.
step_upgrades() {
    build_long_tests && build_whole_release || return
    step "upgrades" with_few_threads test_with --test transport "${long_binaries[@]}" -- --ignored rolling_upgrade::
    step "upgrades of the servers" with_few_threads test_unpublished --test={redis,service,cluster} -- --ignored rolling_upgrade::
}
