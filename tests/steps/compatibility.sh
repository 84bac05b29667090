# Programs that follow the manual of the latest release must compile with today's crates, after the changelog's steps.

# list_api <directory>: writes a listing of the public items of each published library.
list_api() {
    local name json=$target/api/doc libraries=()
    for name in "${published[@]}"; do
        [ "$name" = raftring-ctl ] || libraries+=("$name")
    done
    # This build shares its intermediate files with the step `lints`, which has checked most dependencies.
    CARGO_BUILD_BUILD_DIR=$target RUSTDOC=$PWD/tests/tools/rustdoc-json.sh \
        cargo doc --target-dir "$target/api" --locked --no-deps --lib "${libraries[@]/#/--package=}" \
        --features "$documented_features" || return
    mkdir -p "$1"
    for name in "${libraries[@]}"; do
        cargo run --quiet --locked --package raftring-api -- "$json/${name//-/_}.json" >"$1/$name.txt" || return
    done
}

compare_api() {
    list_api "$logs/api" || return
    diff --unified=0 --recursive tests/api/listings "$logs/api" && return
    echo "The public API has changed. If the change is wanted, run \`tests/run.sh update_api\`, and name each break in the changelog."
    return 1
}

step_api() {
    step "the public API" compare_api
}

step_update_api() {
    step "listing the public API" list_api tests/api/listings
}

# extract_programs <page> <directory>: makes a program of each block that rustdoc compiles.
extract_programs() {
    awk -v prefix="$2/$(basename "$1" .md)" '
        /^```rust,no_run/ { is_inside = 1; code = ""; next }
        /^```/ && is_inside {
            is_inside = 0
            if (code !~ /fn main/) code = "fn main() { let _ = || {\n" code "}; }\n"
            printf "%s", code >(prefix "-" NR ".rs")
        }
        is_inside { sub(/^#( |$)/, ""); code = code $0 "\n" }' "$1"
}

# add_programs <workspace> <name> <directories of examples...>: makes a package of them. The input has its dependencies.
add_programs() {
    local package=$1/users/$2 directory example
    mkdir -p "$package"
    {
        printf '[package]\nname = "users-%s"\nedition = "2024"\n\n[dependencies]\n' "$2"
        cat
        for directory in "${@:3}"; do
            for example in "$1/$directory"/*.rs "$1/$directory"/*/main.rs; do
                [ -f "$example" ] || continue
                printf '\n[[example]]\nname = "%s"\npath = "%s"\n' "$(basename "${example%/main.rs}" .rs)" "$example"
            done
        done
    } >"$package/Cargo.toml"
}

# upgrade_disks <member, cluster> <files...>: the step for openraft's `Disk`. `create` and `open` take the IDs, and `claim` goes.
upgrade_disks() {
    sed -i -E -e '/\.claim\(/d' \
        -e 's/\[command, file\] if command == "create"/[command, cluster, id, file] if command == "create"/' \
        -e 's/Disk::create\(file\)/Disk::create(file, id.parse::<u64>()?, raftring::ClusterId::from_name(cluster))/' \
        -e 's/Disk::(create|open)\((&?file)\)/Disk::\1(\2, '"$1"')/' "${@:2}"
}

# Applies the changelog's steps to the programs of the release, which are in the current directory.
upgrade_programs() {
    upgrade_disks 'id, cluster' openraft/examples/{server/mod,three_members}.rs openraft/v09/examples/member_09.rs &&
        upgrade_disks 'u64::from(id), raftring::ClusterId::from_name(\&cluster)' openraft/examples/three_processes.rs &&
        upgrade_disks 'id, ClusterId::from_name(\&cluster_name())' openraft/examples/changeover/main.rs &&
        upgrade_disks 'id, ClusterId::from_name(cluster)' openraft/v09/examples/own_storage.rs
}

# make_users <directory>: the programs of the release keep their own libraries, and get today's raftring.
make_users() {
    local page
    rm -rf "$1"
    mkdir -p "$1/manual" && git archive "$latest_release" | tar -x -C "$1" || return
    (cd "$1" && upgrade_programs) || return
    for page in "$1"/{README.md,docs/*.md,docs/transport/*.md,member/docs/*.md}; do
        extract_programs "$page" "$1/manual"
    done
    add_programs "$1" all examples member/examples openraft/examples manual <<MANIFEST
bytes.workspace = true
futures-channel.workspace = true
futures-util = { workspace = true, features = ["std"] }
openraft = { workspace = true, features = ["serde", "tokio-rt", "type-alias"] }
postcard.workspace = true
prost.workspace = true
raft = { workspace = true, features = ["protobuf-codec"] }
raftring = { workspace = true, features = ["prometheus", "raft-rs-any-codec", "tls-ring", "tokio", "tracing", "zstd"] }
raftring-member = { workspace = true, features = ["serde", "tracing"] }
raftring-openraft = { path = "$PWD/openraft", features = ["disk"] }
rusqlite = { version = "0.44", default-features = false }
serde = { workspace = true, features = ["derive", "std"] }
serde_json.workspace = true
slog.workspace = true
tempfile.workspace = true
tokio = { workspace = true, features = ["fs", "macros", "net", "rt-multi-thread", "signal", "sync", "time"] }
MANIFEST
    add_programs "$1" openraft-09 openraft/v09/examples <<MANIFEST
bytes.workspace = true
futures-util = { workspace = true, features = ["std"] }
openraft = { version = "0.9.15", default-features = false, features = ["serde"] }
raftring = { workspace = true, features = ["tls-ring", "tracing"] }
raftring-openraft-09 = { path = "$PWD/openraft/v09", features = ["disk"] }
serde = { workspace = true, features = ["derive", "std"] }
serde_json.workspace = true
tokio = { workspace = true, features = ["macros", "net", "rt-multi-thread", "time"] }
MANIFEST
    sed -i -e '/^\[dev-dependencies\]/,/^$/d' "$1"/{member/service,member/examples/redis}/Cargo.toml
    {
        printf '[workspace]\nresolver = "3"\nmembers = ["users/*", "member/service", "member/examples/redis"]\n\n'
        git show "$latest_release:Cargo.toml" | sed -n -e '/^\[package\]/q' -e '/^\[workspace.package\]/,$p' | sed \
            -e "/^raftring = /c raftring = { path = \"$PWD\" }" \
            -e "/^raftring-member = /c raftring-member = { path = \"$PWD/member\" }" \
            -e "/^raftring-redb = /c raftring-redb = { path = \"$PWD/redb\" }"
        printf '[profile.dev]\ndebug = false\n'
    } >"$1/Cargo.toml"
    cp Cargo.lock "$1/"
}

check_users() {
    make_users "$logs/users" && cargo check --manifest-path "$logs/users/Cargo.toml" --workspace --bins --examples --keep-going
}

# The examples, the reference service and the complete programs in the manual. Its other blocks are excerpts of the examples.
step_users() {
    step "the programs of $latest_release with today's crates" without_clippy as_released check_users
}
