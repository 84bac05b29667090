#!/usr/bin/env bash
# Starts three members of the reference service on this machine. Ctrl-C stops them.
#
#   run.sh [DIRECTORY]    keeps their data and logs there; by default in a temporary directory that is deleted at the end
#
# KV_HOST is the address to listen on (127.0.0.1), and KV_PROGRAM a binary that is built already.
set -euo pipefail

here=$(dirname "$(realpath "$0")")
if ! command -v curl >/dev/null; then
    echo "run.sh needs curl" >&2
    exit 1
fi
program=${KV_PROGRAM-}
if [ -z "$program" ]; then
    target=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}")
    cargo build --locked --manifest-path "$here/Cargo.toml" --target-dir "$target"
    program=$target/debug/raftring-service
fi

dir=${1:-$(mktemp -d)}
is_temporary=$(($# == 0))
stop() {
    kill $(jobs -p) 2>/dev/null || true
    wait
    [ "$is_temporary" = 0 ] || rm -rf "$dir"
}
trap stop EXIT
trap 'exit 0' HUP INT TERM

mkdir -p "$dir"
host=${KV_HOST:-127.0.0.1}
# The service would warn that they are not its settings.
unset KV_HOST KV_PROGRAM
export KV_CLUSTER=kv KV_HISTORY_BYTES=67108864 KV_MEMBERS=http://$host:2381,http://$host:2382,http://$host:2383
export KV_ADMIN_TOKEN=${KV_ADMIN_TOKEN:-$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')}
export RAFTRING_TOKEN=${RAFTRING_TOKEN:-$KV_ADMIN_TOKEN}
pids=()
for n in 1 2 3; do
    KV_DIR=$dir/$n KV_URL=http://$host:238$n KV_CLIENT_LISTEN=$host:808$n KV_ADMIN_LISTEN=$host:909$n \
        "$program" 2>>"$dir/$n.log" &
    pids+=($!)
done
for n in 1 2 3; do
    until curl -fs --noproxy '*' -o /dev/null "http://$host:909$n/readyz"; do
        if [ "$(jobs -pr | wc -l)" != 3 ]; then
            tail -n 3 "$dir"/?.log >&2
            exit 1
        fi
        sleep 0.1
    done
done

cat <<TEXT
Three members run, as processes ${pids[*]}. Their data and logs are in $dir. Try in another terminal:

  curl -X PUT -d hello $host:8081/kv/greeting
  curl $host:8082/kv/greeting
  curl -X PUT -d hi '$host:8083/kv/greeting?if_revision=1'
  curl '$host:8082/watch?after=0'
  curl -X POST '$host:8081/leases?ttl_seconds=30'       # then PUT a key with ?lease=ID
  curl $host:9091/status
  (umask 077; curl -f --no-clobber -o kv.backup -H 'Authorization: Bearer $KV_ADMIN_TOKEN' $host:9091/admin/backup)
  kill -9 ${pids[0]}; curl $host:8082/kv/greeting

Operate them with raftring-ctl: RAFTRING_ENDPOINTS=$KV_MEMBERS RAFTRING_TOKEN=$RAFTRING_TOKEN raftring-ctl status
Ctrl-C stops them.
TEXT
wait
