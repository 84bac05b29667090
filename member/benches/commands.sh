# The commands `member` and `spread` of perf/run.sh, which includes this file and defines its variables.
# shellcheck shell=sh disable=SC2154

# Prints the values of this flag, one a line.
values_of() {
    printf '%s' "$arguments" | sed -n "s/^$1=//p; /^$1\$/{n;p;}"
}

# Builds today's load program with the raftring-member of this commit, and with today's dependencies and profiles.
build_load_of() {
    if ! hash=$(git -C "$root" rev-parse --quiet --verify --short "$1^{commit}"); then
        say "this checkout has no commit $1: check the name, or run git fetch --unshallow"
        exit 2
    fi
    shards=
    if has --shards; then
        shards=shards
        if ! git -C "$root" cat-file -e "$hash:member/src/shards" 2>/dev/null; then
            say "commit $1 has no shards: give a later commit, or leave out --shards"
            exit 2
        fi
    fi
    source=$target/member-commits/$hash
    mkdir -p "$source"
    git -C "$root" archive "$hash" | tar -x -C "$source"
    # The load program names raftring-member by a relative path, so it is as deep in the tree as today.
    load=$source/member/benches/earlier-load
    mkdir -p "$load"
    ln -sfn "$root/member/benches/load/src" "$load/src"
    cp "$root/Cargo.lock" "$load/"
    {
        sed "s/^name = .*/name = \"raftring-member-load-$hash\"/" "$root/member/benches/load/Cargo.toml"
        echo '[workspace]'
        # Cargo would warn of the settings for single packages, most of which this build lacks.
        sed -n '/^\[profile\..*\.package\]/,/^$/d; /^\[profile\./,$p' "$root/Cargo.toml"
    } >"$load/Cargo.toml"
    build --manifest-path "$load/Cargo.toml" --package "raftring-member-load-$hash" --no-default-features --features "$shards"
}

# Builds the load program of raftring-member, and the harness as $program. With --help it only runs the harness
# with these arguments.
build_harness() {
    # The harness sleeps during a measurement, so it is not worth optimising.
    (cd "$root" && cargo build --package raftring-member-perf)
    program=$target/debug/raftring-member-perf
    if has --help || has -h; then exec "$program" "$@"; fi
    build --package raftring-member-load
}

# Compares raftring-member with other libraries. Flags as in `perf/run.sh member --help`.
compare_libraries() {
    build_harness member --help
    set -- --program "member=$programs/raftring-member-load" --program "floor=$programs/raftring-member-load" "$@"
    for commit in $(values_of --commit | tr , '\n'); do
        build_load_of "$commit"
        set -- --program "$commit=$programs/raftring-member-load-$hash" "$@"
    done
    if has --systems && ! values_of --systems | grep -qE 'dragonboat|hashicorp'; then
        : # Nothing needs Go.
    elif ! command -v go >/dev/null 2>&1; then
        say "Go is not installed, so dragonboat and hashicorp/raft are SKIPPED: install Go to compare"
    elif build_go go-libraries member/benches/go-libraries .; then
        set -- --program "dragonboat=$target/go-libraries" --program "hashicorp=$target/go-libraries" "$@"
    else
        say "go-libraries did not build, so dragonboat and hashicorp/raft are SKIPPED: see the error above"
    fi
    has --dir || set -- --dir "$target" "$@"
    exec "$program" member --build "$profile" "$@"
}

if [ "${1-}" = member ]; then
    shift
    compare_libraries "$@"
fi
if [ "${1-}" = spread ]; then
    build_harness "$@"
    shift
    exec "$program" spread --program "$programs/raftring-member-load" "$@"
fi
