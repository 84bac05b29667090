# shellcheck shell=bash
# What run.sh and raft_rs.sh share. It exits with 77 if this machine cannot run fault tests.

here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
target=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}")
output=$target/faults
PATH=$PATH:/usr/sbin:/sbin

missing() {
    echo "$0 needs $1" >&2
    exit 77
}

need() {
    command -v "$1" >/dev/null || missing "$1 (Debian: apt-get install $2)"
}

[ "$(id -u)" = 0 ] || missing "root, to create network namespaces"
need ip iproute2
need nft nftables
go list -C "$here/judge" iter >/dev/null 2>&1 || missing "Go 1.27"
unshare --net --mount --pid --fork --mount-proc true 2>/dev/null || missing "the permission to create namespaces"
unshare --net sh -c 'ip link add v0 type veth peer name v1 && nft add table faults' 2>/dev/null ||
    missing "a kernel with veth and nftables"

mkdir -p "$output"
export CGO_ENABLED=0

test_judges() {
    "$(go env GOROOT)/bin/gofmt" -d "$here/judge" | (! grep .)
    go vet -C "$here/judge" ./...
    go test -C "$here/judge" ./...
}
