# shellcheck shell=bash
# What systemd.sh and containers.sh share. They run in the root of the repository, inside isolate.sh, with these arguments:
#
#   TREE       a Debian system, from debootstrap
#   PROGRAMS   the directory with raftring-redis, raftring-service and raftring-ctl

tree=$(realpath "$1")
programs=$(realpath "$2")
repository=$PWD
PATH=$programs:$PATH
if [ "$(ip -oneline link | wc -l)" != 1 ] || [ ! -d "$tree/etc" ]; then
    echo "usage: member/deploy/tests/isolate.sh $0 TREE PROGRAMS" >&2
    exit 2
fi

# Only a test that fails waits so long.
wait_seconds_max=180

# printed <text> [page]: prints the one shell block of a page that contains the text.
printed() {
    awk -v text="$1" '
        /^```sh$/ { is_inside = 1; block = ""; next }
        /^```$/ && is_inside { is_inside = 0; if (index(block, text)) { count++; found = block } }
        is_inside { block = block $0 "\n" }
        END {
            if (count != 1) found = "echo \"" count + 0 " blocks of the page have the text\" >&2; exit 1"
            print found
        }
    ' "$repository/${2:-member/docs/deployment.md}"
}

# run_printed <text> [page]: runs that block, and fails if one of its commands does.
run_printed() (
    eval "$(printed "$@")"
)

# eventually <command...>: repeats the command until it succeeds.
eventually() {
    local deadline=$((SECONDS + wait_seconds_max))
    until "$@" >/dev/null 2>&1; do
        if ((SECONDS > deadline)); then
            echo "waited in vain for: $*" >&2
            return 1
        fi
        sleep 0.2
    done
}

# prints <pattern> <command...>: fails unless the command succeeds, and its whole output matches the glob pattern.
prints() {
    local output
    # shellcheck disable=SC2053
    output=$("${@:2}" 2>&1) && [[ $output == $1 ]] && return
    echo "${*:2}: expected '$1', and got: $output" >&2
    return 1
}

# uses_io_uring <process ID>
uses_io_uring() {
    [[ $(ls -l "/proc/$1/fd") = *io_uring* ]]
}

# stays_out <address of a member>: a program without the secret gets no response, and one with another secret cannot join.
stays_out() {
    local own=/run/stranger stranger
    mkdir -p "$own"
    openssl rand -hex 32 >"$own/secret"
    prints '*HTTPS server*' curl --silent --noproxy '*' "$1:2380/status"
    RAFTRING_SECRET_FILE=$own/secret KV_CLUSTER=kv KV_DIR=$own/data KV_URL=https://127.0.0.1:2389 \
        KV_MEMBERS=https://$1:2380 KV_CLIENT_LISTEN=127.0.0.1:6389 raftring-redis 2>"$own/log" &
    stranger=$!
    eventually grep 'has not joined.*another secret' "$own/log"
    kill -KILL "$stranger"
}

# run_checks <functions...>: runs them in order. The first failure ends the script, after its function `print_logs`.
run_checks() {
    output=$(mktemp -p /run)
    exec 3>&1
    trap report_failure EXIT
    for check; do
        "$check" >"$output" 2>&1
        echo "ok: ${check//_/ } ($SECONDS s)"
    done
    trap - EXIT
}

report_failure() {
    exec >&3 2>&3
    set +e
    echo "FAILED: $check"
    cat "$output"
    print_logs
}
