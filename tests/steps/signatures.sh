# Compares the public items of the published libraries with those of the latest release.

# This commit has the items of 0.9.0 and of the releases before it, with the types of redb 5 and postcard 2.
# It lacks only the hidden `Config::validate_secret`, which the rule for plaintext has replaced.
signatures_release=b040cb6f

# describe_libraries <workspace> <directory>: puts rustdoc's JSON of each published library into that directory.
describe_libraries() {
    local output=$target/signatures
    rm -f "$output"/doc/*.json
    # cargo-semver-checks would do this itself, but with the latest dependencies and one build for each library.
    # This build shares its intermediate files with the step `lints`, which has checked most dependencies.
    CARGO_BUILD_BUILD_DIR=$target RUSTDOC=$PWD/tests/tools/rustdoc-json.sh \
        cargo doc --manifest-path "$1/Cargo.toml" --target-dir "$output" --locked --no-deps --lib \
        "${libraries[@]/#/--package=}" --features "$documented_features" || return
    mkdir -p "$2" && mv "$output"/doc/*.json "$2"
}

# The wrapper changes the hashes of the release's own crates, whose files would otherwise replace those of today's crates.
describe_release() {
    local source=$target/signatures/released
    # With another path or with the times of the commit, cargo would keep what it has built for an earlier comparison.
    rm -rf "$source"
    mkdir -p "$source" && git archive "$signatures_release" | tar -x --touch -C "$source" &&
        as_released with RUSTC_WORKSPACE_WRAPPER="$(command -v env)" describe_libraries "$source" "$logs/released"
}

install_semver_checks() {
    local root=$target/tools/cargo-semver-checks
    PATH=$PATH:$root/bin
    command -v cargo-semver-checks >/dev/null || cargo install --debug --locked --root "$root" cargo-semver-checks@0.52.0
}

# rustdoc's JSON has no stable format, so both sides are described by the same toolchain.
step_signatures() {
    local name libraries=()
    for name in "${published[@]}"; do
        [ "$name" = raftring-ctl ] || libraries+=("$name")
    done
    step "the items of $signatures_release" describe_release &&
        step "today's items" without_clippy describe_libraries . "$logs/today" || return
    for name in "${libraries[@]//-/_}"; do
        step "signatures of $name" tests/tools/signatures.py "$logs"/{released,today}/"$name.json"
    done
    [ "$all" = 0 ] || check_semver "${libraries[@]//-/_}"
}

# cargo-semver-checks has further rules, but its build takes too long for CI.
check_semver() {
    local name
    if ! install_semver_checks; then
        skip "signatures: cargo-semver-checks is missing, and cannot be installed"
        return
    fi
    # A name that has only left the docs still works.
    sed -i 's/#\[doc(hidden)\]/#[doc(inline)]/g' "$logs"/today/*.json
    for name; do
        # Without the release type, a version 0.8.0 would be allowed to break everything.
        step "semver of $name" cargo semver-checks --release-type minor \
            --baseline-rustdoc "$logs/released/$name.json" --current-rustdoc "$logs/today/$name.json"
    done
}
