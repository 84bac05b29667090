# Each published crate is built from the output of `cargo package`, outside the checkout.

# unpack <directory> <manifest> <package>: puts the files that would be published into <directory>/<package>.
unpack() {
    local archive licence
    rm -f "$target/package/$3"-[0-9]*.[0-9]*.crate
    # Without a lock file, because cargo would look for raftring in the registry.
    cargo package --manifest-path "$2" --package "$3" --no-verify --exclude-lockfile --allow-dirty --quiet || return
    archive=("$target/package/$3"-[0-9]*.[0-9]*.crate)
    # With the times in the archive, which never change, cargo would take an earlier build for this one.
    mkdir -p "$1/$3" && tar -xz --touch --strip-components 1 -f "${archive[0]}" -C "$1/$3" || return
    for licence in LICENSE-APACHE LICENSE-MIT; do
        cmp "$licence" "$1/$3/$licence" || return
    done
}

# workspace <directory> <lock file> <members...>: the members depend on each other as they would in the registry.
workspace() {
    local name
    cp "$2" "$1/Cargo.lock"
    {
        printf '[workspace]\nresolver = "3"\nmembers = [%s]\n' "$(printf '"%s", ' "${@:3}")"
        printf '[profile.dev]\ndebug = false\n[patch.crates-io]\n'
        for name in "${@:3}"; do
            [[ $name != raftring* ]] || echo "$name = { path = \"$name\" }"
        done
    } >"$1/Cargo.toml"
}

check_openraft_packages() {
    local directory=$logs/openraft name names=(raftring raftring-redb raftring-openraft-shared raftring-openraft raftring-openraft-09)
    for name in "${names[@]}"; do
        unpack "$directory" Cargo.toml "$name" || return
    done
    workspace "$directory" Cargo.lock "${names[@]}"
    (cd "$directory" && cargo check --workspace --lib --examples \
        --features raftring/prometheus,raftring/tracing,raftring-openraft/disk,raftring-openraft-09/disk)
}

# readme_program <text>: prints the complete program of the README or the integration guide that contains this text.
readme_program() {
    awk -v text="$1" '
        /^```/ { if (block ~ /fn main/ && index(block, text)) printf "%s", block; block = ""; next }
        { block = block $0 "\n" }' README.md docs/integration.md
}

run_readme_programs() {
    local directory=$logs/member
    unpack "$directory" Cargo.toml raftring && unpack "$directory" member/Cargo.toml raftring-member || return
    unpack "$directory" member/Cargo.toml raftring-ctl || return
    mkdir -p "$directory/readme/src/bin"
    readme_program Transport::start >"$directory/readme/src/bin/readme_transport.rs"
    readme_program Member::open >"$directory/readme/src/bin/readme_member.rs"
    printf '[package]\nname = "readme"\nedition = "2024"\n[dependencies]\nraftring = "*"\nraftring-member = "*"\n' \
        >"$directory/readme/Cargo.toml"
    workspace "$directory" member/Cargo.lock raftring raftring-member raftring-ctl readme
    (
        # Other steps run programs with the names of the member's, so those are only checked.
        cd "$directory" && cargo build --package readme && cargo check --package raftring-member --bins --examples &&
            cargo check --package raftring-ctl &&
            timeout 120 "$target/debug/readme_transport" | grep -x 'member 2 received MsgHeartbeat from member 1' &&
            take_notes
    )
}

# A cluster of one member keeps a note through a restart. `member/tests/member/` runs the same program with four.
take_notes() {
    # Below the ports that the system gives to connections, and above those of other tests.
    local port=$((20000 + $$ % 3000))
    echo milk | timeout 120 "$target/debug/readme_member" $port | grep -x 'milk;' &&
        echo tea | timeout 120 "$target/debug/readme_member" $port | grep -x 'milk;tea;'
}

step_packages() {
    step "packages of raftring and its openraft crates" with RUSTC_WORKSPACE_WRAPPER= check_openraft_packages
    step "the README's programs on the packages" with RUSTC_WORKSPACE_WRAPPER= run_readme_programs
}
