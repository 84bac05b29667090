#!/bin/sh
# Builds and runs raftring-perf.
#
#   perf/run.sh                        quorum latency and the highest rates on one screen, beside plain and tuned TCP (2 to 3
#                                      minutes after the build); `--details` adds small servers, single messages and bulk
#   perf/run.sh tables                 the tables of docs/internals/benchmarks.md as Markdown (25 minutes after the builds), or
#                                      some of them, such as `tables raft-rs openraft`; `tables --help` lists them
#   perf/run.sh --lto ...              any of these with link-time optimisation
#   perf/run.sh --quick                a short comparison, within three minutes after the build; too few rounds to rank
#   perf/run.sh --rivals               compared with etcd's rafthttp in Go, gRPC with tonic, and plain TCP on tokio and
#                                      on monoio: five rounds
#   perf/run.sh --rival tonic ...      only this transport, in any comparison: go-rafthttp, tcp-tokio, tcp-tuned,
#                                      tcp-monoio or tonic
#   perf/run.sh quorum                 quorum latency, beside plain TCP and tonic (4 minutes)
#   perf/run.sh sweep                  quorum latency and the highest rate with 3 to 511 followers, or `--followers 3,15,1k`
#   perf/run.sh cores                  the highest rate with 1, 2, 4 and more cores for the leader, on all CPUs
#   perf/run.sh follow --listen :7000-7127
#                                      128 followers for a leader on another machine; see `--followers` in perf/README.md
#   perf/run.sh --tls                  TLS compared with plain TCP, and with tokio-rustls: five rounds
#   perf/run.sh --driver epoll         without io_uring; also after --quick, --rivals and single runs
#   perf/run.sh --report page.html     another place for the page of plots; also after --quick and --rivals
#   perf/run.sh figures                messages, TLS, snapshots and a stalled follower, with a page of plots (10 minutes)
#   perf/run.sh goals                  the performance goals, measured on this machine
#   perf/run.sh compare --suite full   every load; flags as in `perf/run.sh compare --help`
#   perf/run.sh push|rtt|load|floor    a single run, with its own flags
#   perf/run.sh engine                 a server of three processes with single messages; `compare -- engine` adds plain TCP
#   perf/run.sh snapshot               a snapshot of 4 GiB: speed, memory, latency of heartbeats
#   perf/run.sh black-hole             the effect of one unresponsive follower on seven others
#   perf/run.sh member                 raftring-member as a library beside dragonboat and hashicorp/raft, with 3, 5 and 9
#                                      members (16 minutes); `--quick` takes a minute, `--commit 03b039b` adds that commit
#   perf/run.sh member --shards 16     16 shards, beside dragonboat: rates, idle cost, restart, failover and bytes written
#   perf/run.sh spread                 spread shards: resize, relay and idle, or one of these; `soak` takes 20 minutes
#   perf/run.sh servers                three raft servers compared with three etcd members
#   perf/run.sh servers --member       raftring-member and openraft beside them, with all clients at the leader
#   perf/run.sh servers --slow-disk    the same servers, with each fsync 1 ms slower; also after --member
#
# Files (JSON, .hgrm, .hlog) go to perf/results of the checkout, which git ignores, unless a flag names another place. Paths
# in flags are relative to the current directory.
set -euf
# Lists of flags are split at line breaks, because paths may have spaces.
IFS='
'
# A closed output ends only the printing.
trap '' PIPE

# The caller's directory stays the current one, because paths in its flags are relative to it.
root=$(dirname "$(dirname "$(readlink -f "$0")")")
# cargo and go run in other directories, so the path must be absolute.
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
export CARGO_TARGET_DIR="$target" RAFTRING_PERF_RESULTS="$root/perf/results"
RAFTRING_PERF_COMMIT=$(git -C "$root" describe --always --dirty --exclude '*' 2>/dev/null) || :
export RAFTRING_PERF_COMMIT
profile=release
if [ "${1-}" = --lto ]; then
    profile=lto
    shift
fi
programs=$target/$profile
program=$programs/raftring-perf

say() {
    echo "run.sh: $*" >&2 || :
}

# True if the caller gives this flag. A repeated flag is an error, so a default is set only without it.
arguments=$IFS$*$IFS
has() {
    case $arguments in *"$IFS$1$IFS"* | *"$IFS$1="*) ;; *) return 1 ;; esac
}

build() (
    cd "$root"
    cargo build --profile "$profile" "$@"
)

# TLS takes longer to build than all the rest. A follower needs it if its leader asks for it.
features=--no-default-features
if has --tls || has tls || has figures || has follow; then
    features=
fi

# build_go <name> <directory> <package>
build_go() (
    cd "$root/$2"
    go build -trimpath -o "$target/$1" "$3"
)

# Prints the path of the competitor with this name. Fails for other names.
path_of() {
    case $1 in
    go-rafthttp) echo "$target/$1" ;;
    tcp-tokio | tcp-tuned | tcp-monoio | tonic) echo "$programs/$1" ;;
    *) return 1 ;;
    esac
}

# Builds the competitors with these names, and sets $rival_flags to those that can run.
build_rivals() {
    rival_flags= packages=
    for rival; do
        case $rival in
        go-rafthttp)
            if ! command -v go >/dev/null 2>&1; then
                say "Go is not installed, so go-rafthttp is SKIPPED: install Go to compare"
                continue
            elif ! build_go go-rafthttp perf/rivals/go-rafthttp .; then
                say "go-rafthttp did not build, so it is SKIPPED: see the error above"
                continue
            fi
            ;;
        tcp-tuned | tcp-monoio) packages=$packages$IFS--bin=$rival ;;
        tonic) packages=$packages$IFS--package=raftring-perf-tonic$IFS--bin=$rival ;;
        esac
        rival_flags=$rival_flags$IFS--rival=$(path_of "$rival")
    done
    # shellcheck disable=SC2086
    build $features --package raftring-perf --package raftring-perf-tcp --bin raftring-perf --bin tcp-tokio $packages
}

# Compares client writes on whole servers with a separate load generator. Flags as in `go-writes --help`.
compare_servers() {
    if ! command -v go >/dev/null 2>&1; then
        say "Go is not installed, and the load generator needs it: install Go to compare"
        exit 1
    fi
    build --package raft_server
    build_go go-writes perf/rivals/go-writes .
    while [ "${1-}" = --member ] || [ "${1-}" = --slow-disk ]; do shift; done
    if has --member; then
        build --package raftring-member-bench
        set -- --http "member=$programs/member-server" --http "openraft=$programs/openraft-server" \
            --leader-only --clients 1,16,128 "$@"
    fi
    if has --slow-disk; then
        cc -std=c23 -shared -fPIC -o "$target/slow_sync.so" "$root/perf/slow_sync.c"
        say "etcd calls the kernel without libc and would not notice the slow disk, so it is SKIPPED"
        exec "$target/go-writes" --http "raftring=$programs/raft_server" --dir "$target/go-writes-data" \
            --slow-sync "$target/slow_sync.so" "$@"
    fi
    set -- --http "raftring=$programs/raft_server" --dir "$target/go-writes-data" "$@"
    if build_go etcd-3.7 perf/rivals/go-writes go.etcd.io/etcd/server/v3; then
        set -- --etcd "etcd-3.7=$target/etcd-3.7" "$@"
    else
        say "etcd 3.7 did not build, so it is SKIPPED: see the error above"
    fi
    if has --member; then
        : # One etcd is enough.
    elif command -v etcd >/dev/null 2>&1; then
        set -- --etcd "etcd-$(etcd --version | sed -n 's/^etcd Version: //p')=etcd" "$@"
    else
        say "no etcd is installed, so it is SKIPPED (Debian: apt-get install etcd-server)"
    fi
    exec "$target/go-writes" "$@"
}

case ${1-} in -h | --help) sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0" ;; esac
if [ "${1-}" = tables ]; then
    shift
    exec python3 -B "$root/perf/tables/main.py" --profile "$profile" "$@"
fi
case ${1-} in member | spread) . "$root/member/benches/commands.sh" ;; esac
if [ "${1-}" = servers ]; then
    shift
    compare_servers "$@"
fi

# Competitors that `--rival` gives by name leave the flags, and replace those of the command.
rivals= flag=
for argument; do
    shift
    if [ "$argument" = --rival ] && [ -z "$flag" ]; then
        flag=--rival=
        continue
    fi
    argument=$flag$argument flag=
    if [ "$argument" != "${argument#--rival=}" ] && path_of "${argument#--rival=}" >/dev/null; then
        rivals=$rivals$IFS${argument#--rival=}
    else
        set -- "$@" "$argument"
    fi
done
[ -z "$flag" ] || set -- "$@" --rival
if [ -z "$rivals" ] && ! has --help; then
    case ${1-} in
    --quick) rivals=go-rafthttp ;;
    --rivals | figures | goals) rivals=go-rafthttp${IFS}tcp-tokio${IFS}tcp-monoio${IFS}tonic ;;
    quorum) rivals=tcp-tokio${IFS}tonic ;;
    follow) rivals=tcp-tokio${IFS}tcp-tuned${IFS}tcp-monoio${IFS}tonic ;;
    sweep) rivals=tcp-tokio${IFS}tcp-tuned${IFS}tonic ;;
    --tls) rivals=tcp-tokio ;;
    -h | --help | -V | --version | [!-]*) ;;
    *) has --suite || has -- || has --rival || rivals=tcp-tokio${IFS}tcp-tuned ;;
    esac
fi

# shellcheck disable=SC2086
build_rivals $rivals
driver=$(printf '%s\n' "$@" | sed -n 's/^--driver=//p; /^--driver$/{n;p;}' | head -n 1)
"$program" driver --driver "${driver:-auto}" >&2

case ${1-} in
--quick)
    shift
    # Three rounds with one competitor fit into the time; without one a single round is enough.
    rounds=1
    [ -z "$rival_flags" ] || rounds=3
    has --rounds || set -- --rounds "$rounds" "$@"
    # A load of the caller's own, behind `--`, replaces the suite.
    has --suite || has -- || set -- --suite quick "$@"
    # shellcheck disable=SC2086 # the flags are lines
    exec "$program" compare $rival_flags "$@"
    ;;
--rivals | compare)
    shift
    # shellcheck disable=SC2086
    exec "$program" compare $rival_flags "$@"
    ;;
quorum | sweep | cores | goals | tls | --tls)
    suite=${1#--}
    shift
    [ "$suite" != cores ] || has --cores || set -- --cores all "$@"
    # shellcheck disable=SC2086
    exec "$program" compare $rival_flags --suite "$suite" "$@"
    ;;
figures)
    shift
    mkdir -p "$RAFTRING_PERF_RESULTS"
    # shellcheck disable=SC2086
    "$program" compare $rival_flags --suite figures --report "$RAFTRING_PERF_RESULTS/figures.html" "$@"
    "$program" tls --rival "$programs/tcp-tokio"
    "$program" black-hole
    exec "$program" snapshot --dir /dev/shm
    ;;
push | rtt | load | engine | floor)
    if has --rival; then
        say "a single run has no rival: write perf/run.sh --rival NAME -- $1 ..."
        exit 2
    fi
    has --json || set -- "$@" --json "$RAFTRING_PERF_RESULTS/$1.json"
    has --hgrm || set -- "$@" --hgrm "$RAFTRING_PERF_RESULTS"
    exec "$program" "$@"
    ;;
-h | --help | -V | --version | [!-]*)
    exec "$program" "$@"
    ;;
*)
    if has --suite || has --; then
        has --rounds || set -- --rounds 1 "$@"
    else
        set -- --suite overview "$@"
    fi
    # shellcheck disable=SC2086
    exec "$program" compare $rival_flags "$@"
    ;;
esac
