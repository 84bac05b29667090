#!/usr/bin/env bash
# Runs the container commands of member/docs/deployment.md with podman, without a registry. checks.sh has the arguments.
set -euo pipefail
# shellcheck source=member/deploy/tests/checks.sh
. member/deploy/tests/checks.sh

docker() {
    podman "$@"
}

# field <container> <name>
field() {
    docker inspect --format "{{$2}}" "$1"
}

ctl() {
    docker exec kv1 raftring-ctl -e kv1:2380,kv2:2380 "$@"
}

print_logs() {
    docker ps --all
    docker ps --all --quiet | xargs --no-run-if-empty podman logs --names --tail 30
}

# Keeps all files of podman in /run, and its name server away from that of the machine.
configure_podman() {
    export TMPDIR=/run
    export CONTAINERS_CONF=/run/containers.conf
    export CONTAINERS_STORAGE_CONF=/run/storage.conf
    cat >"$CONTAINERS_CONF" <<-END
		[containers]
		http_proxy = false
		default_ulimits = ["nofile=16384:16384", "nproc=4096:4096"]
		[engine]
		cgroup_manager = "cgroupfs"
		events_logger = "file"
		runtime = "runc"
		[network]
		network_backend = "netavark"
		network_config_dir = "/run/networks"
	END
    cat >"$CONTAINERS_STORAGE_CONF" <<-END
		[storage]
		driver = "overlay"
		graphroot = "/run/storage"
		runroot = "/run/containers/storage"
	END
    touch /run/resolv.conf
    mount --bind /run/resolv.conf /etc/resolv.conf
    # No setting moves the cache of image layers out of this directory.
    mkdir /run/{upper,work}
    mount -t overlay -o lowerdir=/var/lib,upperdir=/run/upper,workdir=/run/work overlay /var/lib
}

# The stand-in for the Rust image has the programs, and a `cargo` that copies those that it is asked to build.
the_base_images_have_stand_ins() {
    local bases
    configure_podman
    mapfile -t bases < <(awk '$1 == "FROM" { print $2 }' member/deploy/Containerfile)
    tar --create --directory "$tree" --exclude=./{var/cache,var/lib/apt,usr/share} . | docker import --quiet - "${bases[1]}"
    install -D -t /run/rust/programs "$programs"/raftring-{redis,service,ctl}
    install /dev/stdin /run/rust/cargo <<-'END'
		#!/bin/sh -e
		for word; do
		    [ ! -f "/built/$word" ] || install -D -t target/release "/built/$word"
		done
	END
    docker build --quiet --tag "${bases[0]}" --file - /run/rust <<-END
		FROM ${bases[1]}
		COPY programs /built
		COPY cargo /usr/local/bin/
	END
    mkdir /run/clone
    cp -r --parents member/deploy /run/clone
    cd /run/clone
}

# A bridge changes its hardware address with its ports. The containers then lose the name server until their ARP entries expire.
pin_bridge() {
    local bridge
    bridge=$(docker network inspect --format '{{.NetworkInterface}}' kv)
    ip link set "$bridge" address "$(cat "/sys/class/net/$bridge/address")"
}

the_printed_commands_start_a_cluster() {
    run_printed 'docker network create'
    pin_bridge
    eventually prints '*hello' run_printed 'redis-cli -p'
}

a_stranger_stays_out() {
    stays_out "$(field kv1 .NetworkSettings.Networks.kv.IPAddress)"
    prints '!(*127.0.0.1*)' ctl status
}

a_member_falls_back_to_epoll_and_has_enough_memory() {
    if uses_io_uring "$(field kv3 .State.Pid)"; then
        return 1
    fi
    prints '!(*its cgroup allows*)' docker logs kv3
}

a_member_is_restarted_after_sigkill() {
    kill -KILL "$(field kv2 .State.Pid)"
    eventually prints 1 field kv2 .RestartCount
    ctl wait --ready
}

process_1_ignores_sighup_and_exits_with_0_at_sigterm() {
    kill -HUP "$(field kv2 .State.Pid)"
    eventually prints hello redis-cli -p 6382 get greeting
    prints 1 field kv2 .RestartCount
    docker stop kv2
    prints 0 field kv2 .State.ExitCode
    docker start kv2
    ctl wait --can-lose-voter
}

a_low_memory_limit_gets_a_warning() {
    docker run --detach --name small --memory 200m -e KV_CLUSTER=small -e KV_DIR=/data \
        -e KV_URL=http://127.0.0.1:2380 -e KV_MEMBERS=http://127.0.0.1:2380 kv-server:1
    eventually prints '*its cgroup allows only 200 MiB*' docker logs small
    docker rm --force small
}

a_removed_member_is_not_restarted() {
    ctl remove --yes kv3:2380
    eventually prints exited field kv3 .State.Status
    prints 0 field kv3 .State.ExitCode
    docker start --attach kv3
    prints 0 field kv3 .RestartCount
    prints '*was removed*' docker logs kv3
}

the_printed_removal_works() {
    docker stop kv3
    find "$(docker volume inspect --format '{{.Mountpoint}}' kv3)" -mindepth 1 -delete
    docker start kv3
    docker exec kv1 raftring-ctl -e kv3:2380 wait --ready
    run_printed 'docker volume rm'
    prints '!(*kv3*)' ctl status
}

the_image_can_have_the_reference_service() {
    docker build --quiet --tag service --file member/deploy/Containerfile --build-arg PROGRAM=raftring-service .
    prints 'raftring-service *' docker run --rm service --version
}

run_checks \
    the_base_images_have_stand_ins \
    the_printed_commands_start_a_cluster \
    a_stranger_stays_out \
    a_member_falls_back_to_epoll_and_has_enough_memory \
    a_member_is_restarted_after_sigkill \
    process_1_ignores_sighup_and_exits_with_0_at_sigterm \
    a_low_memory_limit_gets_a_warning \
    a_removed_member_is_not_restarted \
    the_printed_removal_works \
    the_image_can_have_the_reference_service
