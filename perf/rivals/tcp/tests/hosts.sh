#!/bin/sh
# Runs the raftring-perf in the directory $1 with followers on two other hosts, and writes the results to $2. Further arguments are
# flags of `compare`. The hosts are network namespaces, so run this as: unshare --net --mount --pid --fork hosts.sh ...
set -eu
programs=$1 results=$2
shift 2
mount -t tmpfs none /run
for host in 2 3; do
    ip netns add "node-$host"
    ip link add "to-$host" type veth peer name eth0 netns "node-$host"
    ip address add "10.0.$host.1/24" dev "to-$host"
    ip link set "to-$host" up
    ip -netns "node-$host" address add "10.0.$host.2/24" dev eth0
    ip -netns "node-$host" link set eth0 up
    ip netns exec "node-$host" "$programs/raftring-perf" follow --listen :7000-7127 >/dev/null &
done
"$programs/raftring-perf" compare --results "$results" "$@"
