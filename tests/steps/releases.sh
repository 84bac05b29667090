# Rolling upgrades: programs built from earlier releases run beside today's.

# The tests that need a real build of another release than 0.7.0. Only the step `old_upgrades` runs them.
old_upgrades=(before_0_7:: upgrades::members_of_the_release with_0_8::)
without_old_upgrades=(--skip "${old_upgrades[0]}" --skip "${old_upgrades[1]}" --skip "${old_upgrades[2]}")

# Only the step `upgrades_from_0_9` runs these.
with_0_9=with_0_9::

# The commit of 0.7.0. The programs of all releases join its workspace, so that they share their dependencies.
# tests/kit/src/release.rs has the same commits.
latest_release=576d24ff

# unpack_release <commit>: puts its sources into $target/released/<commit>.
unpack_release() {
    local source=$target/released/$1
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        skip "rolling upgrades from $1: this checkout does not have that commit (git fetch --unshallow)"
        return 1
    fi
    mkdir -p "$source" && git archive "$1" | tar -x -C "$source"
}

# as_released <command...>: earlier releases were written for earlier compilers, so their warnings do not count.
as_released() {
    with CARGO_BUILD_WARNINGS=allow "$@"
}

# add_package <commit> <name> <main file> <dependencies>: adds the package of the program released_<name>_<commit>.
add_package() {
    local package=$target/released/$latest_release/programs/$2-$1
    mkdir -p "$package" && cat >"$package/Cargo.toml" <<MANIFEST
[package]
name = "$2-$1"
edition = "2024"

[[example]]
name = "released_$2_$1"
path = "$3"

[dependencies]
$4
MANIFEST
}

# add_todays <commit> <name> <main file>: builds one of today's test programs against that release.
add_todays() {
    local source=$target/released/$1
    add_package "$1" "$2" "$PWD/$3" "bytes = \"1\"
raftring = { path = \"$source\" }
raftring-member = { path = \"$source/member\", features = [\"tls-ring\"] }"
}

# add_its_own <commit> <name> <directory of a package>: builds a program of that release.
add_its_own() {
    local source=$target/released/$1 dependencies
    dependencies=$(sed -E -n -e "s#^(raftring-member = \{ )[^,]*#\1path = \"$source/member\"#" \
        -e '/^\[dependencies\]/,/^$/{/^\[/!p}' "$source/$3/Cargo.toml")
    add_package "$1" "$2" "$source/$3/src/main.rs" "$dependencies"
}

# add_release <commit> <the member's main file>: unpacks the release, and adds the programs that all releases have.
add_release() {
    unpack_release "$1" && add_todays "$1" echo tests/transport/rolling_upgrade/echo.rs && add_todays "$1" member "$2"
}

# add_inputs <commit>: this program also turns on compression in the others of that release, with which it is built.
add_inputs() {
    add_package "$1" inputs "$PWD/tests/transport/rolling_upgrade/inputs.rs" \
        "raftring = { path = \"$target/released/$1\", features = [\"zstd\"] }"
}

add_latest_release() {
    rm -rf "$target/released/$latest_release/programs"
    add_release "$latest_release" member/ctl/examples/released_server.rs &&
        add_inputs "$latest_release" &&
        add_its_own "$latest_release" ctl member/ctl
}

# Builds the packages of `add_package`.
#
# The build has today's lock file, profiles, intermediate files and features, so it compiles hardly any dependency again.
# The wrapper changes the hashes of the release's own crates, whose files would otherwise replace those of today's crates.
build_programs() {
    local manifest=$target/released/$latest_release/Cargo.toml
    cp Cargo.lock "$(dirname "$manifest")/"
    # Both manifests end with their profiles.
    sed -i -e 's|^members = \[$|members = ["programs/*",|' -e '/^\[profile\./,$d' "$manifest"
    sed -n '/^\[profile\./,$p' Cargo.toml >>"$manifest"
    step "programs of earlier releases" as_released \
        with CARGO_BUILD_BUILD_DIR="$target" RUSTC_WORKSPACE_WRAPPER="$(command -v env)" \
        cargo build --manifest-path "$manifest" --target-dir "$target/released/target" "${unpublished[@]}" \
        --example 'released_*_*'
}

# Builds the programs of 0.7.0 that the tests of the published crates start.
step_build_release() {
    add_latest_release && build_programs
}

# Builds the Redis example of 0.7.0 too.
build_whole_release() {
    add_latest_release && add_its_own "$latest_release" redis member/examples/redis && build_programs
}

released_programs() {
    echo "$target/released/target/debug/examples"
}

# with_release <command...>: the tests of upgrades are among the long ones. They skip without these programs.
with_release() {
    with RAFTRING_RELEASED_PROGRAMS="$(released_programs)" "$@"
}

# test_upgrades <what> <filters...>
test_upgrades() {
    build_long_tests || return
    step "$1" with_few_threads test_with --test transport --test upgrade --test ctl -- --ignored "${@:2}"
    step "$1: the servers" with_few_threads test_unpublished --test redis --test cluster -- --ignored "${@:2}"
}

# Only the upgrades from 0.7.0. `--long` does not need this step.
step_upgrades() {
    build_whole_release && test_upgrades "upgrades from 0.7.0" _0_7 "${without_old_upgrades[@]}"
}

# The raft server of the first release has its own target directory, because today's has the same name.
step_build_first_release() {
    local source=$target/released/3fb1af7
    has_protoc && unpack_release 3fb1af7 || return
    step "raft server of 3fb1af7" as_released with CARGO_PROFILE_DEV_DEBUG=false \
        cargo build --manifest-path "$source/Cargo.toml" --package raft_server --locked --target-dir "$source/target"
    export RAFTRING_RELEASED_SERVER=$source/target/debug/raft_server
}

# Builds the programs of 0.2.0 to 0.6.0 and of 0.8.0 too.
step_build_old_releases() {
    add_latest_release &&
        add_release 9aaea501 member/ctl/examples/released_server.rs &&
        add_inputs 9aaea501 &&
        add_its_own 9aaea501 ctl member/ctl &&
        add_release 4b5b3497 member/ctl/examples/released_server.rs &&
        add_todays 4b5b3497 engine tests/transport/rolling_upgrade/engine.rs &&
        add_its_own 4b5b3497 ctl member/ctl &&
        add_its_own 4b5b3497 redis member/examples/redis &&
        add_release 23462f7c member/ctl/examples/released_server.rs &&
        add_its_own 23462f7c ctl member/ctl &&
        add_its_own 23462f7c redis member/examples/redis &&
        add_release a152860e member/tests/upgrade/server_0_4.rs &&
        add_its_own a152860e ctl member/ctl &&
        add_release bc0ce962 member/tests/upgrade/server_0_3.rs &&
        add_release 03b039b member/tests/upgrade/server.rs &&
        build_programs
}

# The upgrades from all releases but 0.7.0. `--all` has this step.
step_old_upgrades() {
    step_build_first_release
    step_build_old_releases && test_upgrades "upgrades from the other releases" "${old_upgrades[@]}"
}

# 0.9.0 is built with its own lock file, because these tests are about its libraries.
build_0_9() {
    local commit=e6379cb5 programs
    local source=$target/released/$commit
    programs=$(released_programs)
    unpack_release $commit || return
    step "programs of 0.9.0" without_clippy as_released cargo build --manifest-path "$source/Cargo.toml" --locked \
        --target-dir "$source/target" --package=raftring-{ctl,openraft,openraft-09,redis,service} \
        --bins --example three_processes --example member_09 || return
    mkdir -p "$programs"
    ln -sf "$source/target/debug/raftring-ctl" "$programs/released_ctl_$commit"
    ln -sf "$source/target/debug/raftring-redis" "$programs/released_redis_$commit"
    ln -sf "$source/target/debug/raftring-service" "$programs/released_service_$commit"
    ln -sf "$source/target/debug/examples/three_processes" "$programs/released_openraft_$commit"
    ln -sf "$source/target/debug/examples/member_09" "$programs/released_openraft_09_$commit"
}

# The programs that store their data with redb or postcard. `--all` has this step.
step_upgrades_from_0_9() {
    build_0_9 && build_long_tests || return
    step "upgrades from 0.9.0" with_few_threads test_with "${long_binaries[@]}" -- --ignored "$with_0_9"
    step "upgrades from 0.9.0: the servers" with_few_threads test_unpublished --test redis --test service -- --ignored "$with_0_9"
}
