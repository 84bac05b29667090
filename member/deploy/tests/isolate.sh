#!/usr/bin/env bash
# Runs a command as root in its own namespaces and cgroups, so that systemd-nspawn and podman leave nothing behind.
#
#   isolate.sh COMMAND...
#
# The command has no network but its loopback interface, and an empty /run. All its processes end with it. It needs cgroups v1.
set -euo pipefail

# Only a test that hangs takes so long.
seconds_max=1200
cleanup_seconds_max=30

# Mounts the machine's hierarchies again, so that they begin at the cgroups of this namespace.
mount_cgroups() {
    local mounts point type options
    mounts=$(grep -E '^\S+ /sys/fs/cgroup/\S+ cgroup2? ' /proc/mounts)
    mount -t sysfs sysfs /sys
    mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    while read -r _ point type options _; do
        mkdir -p "$point"
        mount -t "$type" -o "$options" cgroup "$point"
    done <<<"$mounts"
}

# Creates a cgroup below this process's own in each hierarchy, so the present limits still hold.
create_cgroups() {
    local controllers path parent
    while IFS=: read -r _ controllers path; do
        controllers=${controllers#name=}
        parent=/sys/fs/cgroup/${controllers:-unified}$path
        [ -d "$parent" ] || continue
        mkdir "$parent/raftring-$$"
        cgroups+=("$parent/raftring-$$")
        # A new cpuset has no CPUs and no memory nodes.
        if [ "$controllers" = cpuset ]; then
            cat "$parent/cpuset.cpus" >"$parent/raftring-$$/cpuset.cpus"
            cat "$parent/cpuset.mems" >"$parent/raftring-$$/cpuset.mems"
        fi
    done </proc/self/cgroup
}

# A cgroup is busy until its last process has exited.
remove_cgroups() {
    local cgroup deadline=$((SECONDS + cleanup_seconds_max))
    for cgroup in "${cgroups[@]}"; do
        until find "$cgroup" -depth -type d -delete 2>/dev/null; do
            if ((SECONDS > deadline)); then
                echo "isolate.sh: cannot remove $cgroup" >&2
                exit 1
            fi
            sleep 0.1
        done
    done
}

if [ "$1" = --inside ]; then
    mount_cgroups
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /dev/shm
    ip link set lo up
    # This shell stays the first process, and reaps the orphans.
    "${@:2}"
    exit
fi

cgroups=()
trap remove_cgroups EXIT
create_cgroups
(
    for cgroup in "${cgroups[@]}"; do
        echo "$BASHPID" >"$cgroup/cgroup.procs"
    done
    exec timeout --foreground --signal KILL "$seconds_max" \
        unshare --cgroup --ipc --mount --net --pid --uts --fork --kill-child --mount-proc "$0" --inside "$@"
)
