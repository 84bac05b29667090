#!/usr/bin/env bash
# Builds the example, and starts three members on this machine. Ctrl-C stops them.
#
#   run.sh [DIRECTORY]    keeps their data and logs there; by default in a temporary directory that is deleted at the end
#
# HOST_ADDRESS is the address to listen on (127.0.0.1), and KV_SHARDS the number of shards of a new cluster (16). PROGRAMS is a
# directory in which raftring-redis and raftring-ctl are built already.
set -euo pipefail

root=$(realpath "$(dirname "$(realpath "$0")")/../../..")
programs=${PROGRAMS-}
if [ -z "$programs" ]; then
    target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
    cargo build --release --locked --manifest-path "$root/Cargo.toml" --target-dir "$target" \
        --package raftring-redis --package raftring-ctl
    programs=$target/release
fi

dir=$(realpath -m "${1:-$(mktemp -d)}")
is_temporary=$(($# == 0))
pids=()
stop() {
    kill "${pids[@]}" 2>/dev/null || true
    wait
    [ "$is_temporary" = 0 ] || rm -rf "$dir"
}
trap stop EXIT
trap 'exit 0' INT TERM

mkdir -p "$dir"
# The number of shards never changes. A cluster without this file has the server's default.
[ -e "$dir/1" ] || echo "${KV_SHARDS:-16}" >"$dir/shards"
if [ -e "$dir/shards" ]; then
    export KV_SHARDS=${KV_SHARDS:-$(<"$dir/shards")}
fi
host=${HOST_ADDRESS:-127.0.0.1}
export KV_CLUSTER=redis KV_MEMBERS=http://$host:2381,http://$host:2382,http://$host:2383
export RAFTRING_ENDPOINTS=$KV_MEMBERS
export RAFTRING_TOKEN=${RAFTRING_TOKEN:-$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')}
for n in 1 2 3; do
    KV_DIR=$dir/$n KV_URL=http://$host:238$n KV_CLIENT_LISTEN=$host:638$n "$programs/raftring-redis" 2>>"$dir/$n.log" &
    pids+=($!)
done
until "$programs/raftring-ctl" wait --ready --timeout 1s >/dev/null 2>&1; do
    if [ "$(jobs -pr | wc -l)" != 3 ]; then
        tail -n 3 "$dir"/?.log >&2
        exit 1
    fi
done

cat <<TEXT
Three members run, as processes ${pids[*]}. Their data and logs are in $dir.
Try in another terminal (Debian: apt-get install redis-tools):

  export RAFTRING_ENDPOINTS=$RAFTRING_ENDPOINTS RAFTRING_TOKEN=$RAFTRING_TOKEN
  $(printf %q "$programs/raftring-ctl") status
  redis-cli -h $host -p 6381 set greeting hello ex 3600
  redis-cli -h $host -p 6382 get greeting
  redis-cli -h $host -p 6383 --scan
  redis-benchmark -h $host -p 6382 -t incr -n 1000 -q
  kill -9 ${pids[0]}
  redis-cli -h $host -p 6383 incr counter:__rand_int__

Ctrl-C stops them.
TEXT
wait
