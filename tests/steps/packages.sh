# The published crates as users get them: from `cargo package`, by a git URL, and by a path.

published=(raftring raftring-member raftring-ctl raftring-redb raftring-openraft-shared raftring-openraft raftring-openraft-09)

# unpack <directory> <package>: puts the files that would be published into <directory>/<package>.
unpack() {
    local archive licence
    rm -f "$CARGO_TARGET_DIR/package/$2"-[0-9]*.[0-9]*.crate
    # Without a lock file, because cargo would look for raftring in the registry.
    cargo package --package "$2" --no-verify --exclude-lockfile --allow-dirty --quiet || return
    archive=("$CARGO_TARGET_DIR/package/$2"-[0-9]*.[0-9]*.crate)
    # With the times in the archive, which never change, cargo would take an earlier build for this one.
    mkdir -p "$1/$2" && tar -xz --touch --strip-components 1 -f "${archive[0]}" -C "$1/$2" || return
    for licence in LICENSE-APACHE LICENSE-MIT; do
        cmp "$licence" "$1/$2/$licence" || return
    done
}

# unpack_all <directory> <packages...>: makes a workspace whose members depend on each other as they would in the registry.
unpack_all() {
    local name
    rm -rf "$1"
    for name in "${@:2}"; do
        unpack "$1" "$name" || return
    done
    cp Cargo.lock "$1/"
    # cargo warns of profiles in a member of a workspace.
    sed -i '/^\[profile\./,/^$/d' "$1/raftring/Cargo.toml"
    {
        printf '[workspace]\nresolver = "3"\nmembers = [%s]\n' "$(printf '"%s", ' "${@:2}")"
        printf '[profile.dev]\ndebug = false\n'
        patches "$@"
    } >"$1/Cargo.toml"
}

# patches <directory> <packages...>: prints the table that takes them from there.
patches() {
    local name
    echo "[patch.crates-io]"
    for name in "${@:2}"; do
        echo "$name = { path = \"$1/$name\" }"
    done
}

check_packages() {
    unpack_all "$logs/packages" "${published[@]}" &&
        cargo check --manifest-path "$logs/packages/Cargo.toml" --workspace --lib --bins --examples --features "$documented_features"
}

# readme_program <text>: prints the complete program of the README or of the guides that contains this text.
readme_program() {
    awk -v text="$1" '
        /^```/ { if (block ~ /fn main/ && index(block, text)) printf "%s", block; block = ""; next }
        { block = block $0 "\n" }' README.md member/docs/guide.md
}

# new_user <directory> <source of raftring and the member>: a crate outside the checkout, with the README's programs.
new_user() {
    local transport member
    case $2 in
    package) transport='version = "*"' member=$transport ;;
    git) transport="git = \"file://$PWD\", rev = \"$(git rev-parse HEAD)\"" member=$transport ;;
    path) transport="path = \"$PWD\"" member="path = \"$PWD/member\"" ;;
    esac
    mkdir -p "$1/src/bin"
    readme_program TokioInputs >"$1/src/bin/readme_ping.rs"
    cp examples/own_messages.rs "$1/src/bin/on_a_thread.rs"
    readme_program Member::open >"$1/src/bin/readme_member.rs"
    cp Cargo.lock "$1/"
    cat >"$1/Cargo.toml" <<MANIFEST
[package]
name = "readme"
edition = "2024"

[features]
default = ["raftring-member/default"]
prost = ["raftring-member/prost-codec"]

[dependencies]
raftring = { $transport, features = ["tokio"] }
raftring-member = { $member, default-features = false }
postcard = { version = "2", features = ["std"] }
serde = { version = "1", features = ["derive"] }
tokio = { version = "1", features = ["macros", "rt"] }

[profile.dev]
debug = false

[workspace]
MANIFEST
    [ "$2" != package ] || patches "$logs/packages" raftring raftring-member >>"$1/Cargo.toml"
}

# check_user <source>: compiles such a crate with the default codec, which must not need `protoc`.
check_user() {
    new_user "$logs/by-$1" "$1"
    PROTOC=/nonexistent cargo check --manifest-path "$logs/by-$1/Cargo.toml"
}

check_user_with_prost() {
    cargo check --manifest-path "$logs/by-$1/Cargo.toml" --no-default-features --features prost
}

# run_readme_programs <source> [cargo's arguments...]
run_readme_programs() {
    local programs=$CARGO_TARGET_DIR/debug user=$logs/by-$1
    rm -rf "$user"
    new_user "$user" "$1"
    cargo build --manifest-path "$user/Cargo.toml" "${@:2}" || return
    cd "$user" || return
    timeout 120 "$programs/on_a_thread" | grep -x 'member 2 has 1000 entries' &&
        exchange_pings "$programs/readme_ping" &&
        take_notes "$programs/readme_member"
}

# Below the ports that the system gives to connections, and above those of other tests.
notes_port=$((20000 + $$ % 3000))

# The program listens at port 2380 plus its ID, and runs until it is stopped.
exchange_pings() {
    local one=$((notes_port + 1 - 2380)) two=$((notes_port + 2 - 2380)) other status
    timeout 120 "$1" $two $one &
    other=$!
    grep -m 1 'says b"ping"' < <(exec timeout 120 "$1" $one $two)
    status=$?
    kill $other $!
    return $status
}

# A cluster of one member keeps a note through a restart. `member/tests/member/` runs the same program with four.
take_notes() {
    echo milk | timeout 120 "$1" $notes_port | grep -x 'milk;' &&
        echo tea | timeout 120 "$1" $notes_port | grep -x 'milk;tea;'
}

# run_installed_ctl <source of cargo install...>: the command backs up the README's program, which must have been built.
run_installed_ctl() {
    local root
    root=$(mktemp -d -p "$logs")
    cd "$root" || return
    PATH=$PATH:$root/bin without_clippy cargo install --debug --locked --root "$root" "$@" || return
    export RAFTRING_TOKEN=only-for-this-test RAFTRING_ENDPOINTS=$notes_port
    # The member stops when its input ends, so the commands run in the pipe before it.
    {
        bin/raftring-ctl wait --ready >&2 &&
            bin/raftring-ctl status >&2 &&
            bin/raftring-ctl backup notes.backup >&2
    } | timeout 120 "$CARGO_TARGET_DIR/debug/readme_member" $notes_port &&
        bin/raftring-ctl verify --name notes notes.backup
}

# build_openraft_page <directory>: creates and builds the project of the page, which has no lock file, beside this checkout.
build_openraft_page() {
    local commands
    commands=$(sed -n '/^cargo new /,/^cargo build$/p' docs/transport/openraft.md)
    mkdir "$1" && ln -s "$PWD" "$1/raftring" && cd "$1" || return
    bash -ec "$commands" && [ -f map/Cargo.lock ]
}

# test_latest_openraft <directory>: a new project gets the latest release of 0.10, whichever the lock file has.
test_latest_openraft() {
    local packages=(--package raftring-openraft --package raftring-openraft-09)
    git clone --quiet . "$1" && cd "$1" || return
    cargo update openraft@0.10 &&
        cargo build "${packages[@]}" --examples &&
        cargo test "${packages[@]}" --no-fail-fast -- --include-ignored &&
        cargo test "${packages[@]}" --test processes -- --include-ignored --skip rolling_upgrade::
}

step_packages() {
    # The packages lack clippy.toml, and the step `lints` has the same code.
    step "packages" without_clippy check_packages
    step "the README's programs on the packages" with PROTOC=/nonexistent run_readme_programs package
    [ "$all" = 1 ] && has_protoc || return 0
    step "the same with prost" run_readme_programs package --no-default-features --features prost
}

# These steps take the latest dependencies, so their result can change without a commit.
step_latest_openraft() {
    step "the project of openraft's page" build_openraft_page "$logs/openraft-page"
    step "the latest openraft" test_latest_openraft "$logs/latest-openraft"
}

step_dependents() {
    local source
    step "unpacking the packages" unpack_all "$logs/packages" raftring{,-member,-ctl} || return
    for source in package path git; do
        step "a crate that has raftring-member by $source" check_user "$source"
        ! has_protoc || step "the same with prost" check_user_with_prost "$source"
    done
    step "the README's programs by a git URL" run_readme_programs git || return
    step "raftring-ctl by a git URL" run_installed_ctl --git "file://$PWD" --rev "$(git rev-parse HEAD)" raftring-ctl
    step "raftring-ctl from its package" run_installed_ctl --path "$logs/packages/raftring-ctl"
}
