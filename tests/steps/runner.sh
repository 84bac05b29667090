# Runs steps, and sums up their results.

# prepare <arguments of run.sh...>: checks them, sets the variables of the steps, and installs what all tests need.
prepare() {
    check_arguments "$@"
    if ! command -v cargo >/dev/null; then
        echo "run.sh: no cargo here: install Rust 1.100 or newer, see https://rustup.rs" >&2
        exit 1
    fi
    logs=$(mktemp -d)
    trap 'rm -rf "$logs"' EXIT
    # Without this trap, bash would go on after a command that handles the signal itself, as nextest does.
    trap interrupt INT TERM HUP
    mkdir "$logs/background"
    touch "$logs"/{,background/}{output,failed} "$logs/skipped"
    host=$(rustc -vV | sed -n 's/^host: //p')
    target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
    export CARGO_TARGET_DIR=$target
    export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
    export CARGO_NET_RETRY=${CARGO_NET_RETRY:-10}
    # Random cases are the same in every run. Another seed tries others.
    export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
    export RAFTRING_SIM_BRIEF=${RAFTRING_SIM_BRIEF:-$((1 - all))}
    export RAFTRING_SKIPPED_FILE=$logs/skipped
    # Otherwise a warning is only printed, so that the tests also pass with the next compiler.
    [ "$all" = 0 ] || export CARGO_BUILD_WARNINGS=deny

    install_test_tools
    install_nextest
}

interrupt() {
    [ -z "${background-}" ] || kill -- "-$background"
    echo "run.sh: interrupted" >&2
    exit 130
}

check_arguments() {
    local name
    if [[ $* = --help || $* = -h ]]; then
        sed -n '2,/^[^#]/s/^# \?//p' tests/run.sh
        exit 0
    fi
    [[ $* != --long && $* != --all ]] || return 0
    for name; do
        declare -F "step_$name" >/dev/null && continue
        echo "run.sh: unknown argument $name: give nothing, --long, --all, or some of these steps:" >&2
        compgen -A function step_ | sed 's/^step_//' | xargs >&2
        exit 1
    done
}

run() {
    local name
    for name; do
        "step_$name"
    done
}

# step <what> <command...>: runs the command, logs its output for the summary, and continues after a failure.
step() {
    local what=$1 began=$SECONDS
    shift
    echo
    echo "== $what: $*"
    if "$@" 2>&1 | tee -a "$logs/output"; then
        echo "-- $what: passed in $((SECONDS - began)) s"
    else
        echo "-- $what: FAILED after $((SECONDS - began)) s"
        echo "FAILED: $what" >>"$logs/failed"
        return 1
    fi
}

# Reports a skipped step as tests/common/skip.rs reports a test.
skip() {
    if [ "${RAFTRING_REQUIRE_ALL-}" = 1 ]; then
        echo "FAILED: RAFTRING_REQUIRE_ALL is set, but this would be skipped: $1" | tee -a "$logs/failed" >&2
        return 1
    fi
    echo "SKIPPED: $1" | tee -a "$RAFTRING_SKIPPED_FILE" >&2
}

# in_background <nice value> <steps...>
in_background() {
    printed=$logs/background/printed
    # The steps get their own process group, so that `interrupt` reaches all their processes.
    set -m
    (
        set +m
        renice -n "$1" -p "$BASHPID" >/dev/null
        logs=$logs/background run "${@:2}"
    ) </dev/null >"$printed" 2>&1 &
    background=$!
    set +m
}

finish_background() {
    wait "$background"
    background=
    cat "$printed"
}

# with <variable=value...> <command...>
with() (
    while [[ $1 = *=* ]]; do
        export "${1?}"
        shift
    done
    "$@"
)

# Adds up the last lines of `cargo test` and of nextest. The latter indents the output of a test that has failed.
count_tests() {
    awk '/^test result: |^ *Summary \[/ {
            for (word = 2; word <= NF; word++) {
                if ($word ~ /^passed/) passed += $(word - 1)
                if ($word ~ /^(failed|timed)/) failed += $(word - 1)
            }
        }
        END { printf "%d passed, %d failed\n", passed, failed }' "$@"
}

summarize() {
    local failed=("$logs"/{,background/}failed)
    echo
    [ ! -x "$target/debug/raftring-perf" ] || "$target/debug/raftring-perf" driver
    sed -n 's/^SKIPPED: /skipped: /p' "$RAFTRING_SKIPPED_FILE" | sort -u
    cat "${failed[@]}"
    count_tests "$logs"/{,background/}output
    [ -z "$(cat "${failed[@]}")" ]
}
