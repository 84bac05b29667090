#!/usr/bin/env bash
# Runs the systemd commands of member/docs/deployment.md on three machines in systemd-nspawn. checks.sh has the arguments.
set -euo pipefail
# shellcheck source=member/deploy/tests/checks.sh
. member/deploy/tests/checks.sh

export RAFTRING_SECRET_FILE=/run/cluster.secret
export RAFTRING_ENDPOINTS=10.0.0.1:2380,10.0.0.2:2380
hosts=(10.0.0.1 10.0.0.2 10.0.0.3)
# The process ID of systemd, by the address of its machine.
declare -A init
cd /run

# on <host> <command...>: runs it as root, in a directory like the root of a clone.
on() {
    nsenter --all --target "${init[$1]}" env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin bash -ec "cd /srv; ${*:2}"
}

# The printed commands call this.
ssh() {
    on "$@"
}

# property <host> <name>
property() {
    on "$1" systemctl show kv --value --property "$2"
}

print_logs() {
    local host
    for host in "${!init[@]}"; do
        echo "-- $host"
        on "$host" journalctl --unit kv --lines 30 --no-pager
    done
}

# boot <name> <root>: each machine needs separate cgroups, or its systemd would find the processes of the others in its units.
boot() {
    local hierarchy
    for hierarchy in /sys/fs/cgroup/{systemd,unified}; do
        [ -d "$hierarchy" ] || continue
        mkdir "$hierarchy/$1"
        echo "$BASHPID" >"$hierarchy/$1/cgroup.procs"
    done
    exec systemd-nspawn --quiet --boot --machine "$1" --directory "$2" --network-bridge machines \
        --register no --keep-unit --console passive --link-journal no --resolv-conf off
}

create_machine() {
    local host=$1 root=/run/$1/root
    mkdir -p /run/"$host"/{root,upper,work}
    mount -t overlay -o "lowerdir=$tree,upperdir=/run/$host/upper,workdir=/run/$host/work" overlay "$root"
    install -D -t "$root/srv/target/release" "$programs"/raftring-{redis,service,ctl}
    install -D -m 644 -t "$root/srv/member/deploy" "$repository/member/deploy/kv.service"
    install -m 600 -t "$root/srv" "$RAFTRING_SECRET_FILE"
    # The file has CRLF, as from an editor on Windows.
    printed KV_URL=https://10.0.0.1 |
        sed -e "/^KV_MEMBERS/!s/10.0.0.1/$host/" -e 's/$/\r/' |
        install -m 600 /dev/stdin "$root/etc/kv.env"
    # No call may fail because the machine is slow.
    echo "KV_TIMEOUT_MS=${wait_seconds_max}000" >>"$root/etc/kv.env"
    # sudo looks up the name of its machine.
    echo "127.0.0.1 localhost kv${host##*.}" >"$root/etc/hosts"
    rm -f "$root/etc/hostname"
    boot "kv${host##*.}" "$root" &
    eventually pgrep --parent $! --exact systemd
    init[$host]=$(pgrep --parent $! --exact systemd)
    eventually on "$host" systemctl is-active multi-user.target
    on "$host" "ip address add $host/24 dev host0; ip link set host0 up"
}

three_machines_boot() {
    local host
    # A bridge would otherwise change its hardware address with its ports.
    ip link add machines address 02:00:00:00:00:01 up type bridge
    ip address add 10.0.0.100/24 dev machines
    run_printed '>cluster.secret)'
    for host in "${hosts[@]}"; do
        create_machine "$host"
    done
}

the_first_member_waits_and_warns_in_the_journal() {
    on 10.0.0.1 "$(printed useradd)"
    eventually prints 'raftring-member: *has not joined*' on 10.0.0.1 journalctl -t kv-server -p warning..warning -o cat
    prints '*the member is starting*' on 10.0.0.1 '! raftring-ctl --secret-file /etc/kv.secret -e 10.0.0.1:2380 wait --ready --timeout 1s'
}

the_printed_commands_start_a_cluster() {
    on 10.0.0.2 "$(printed useradd)"
    on 10.0.0.3 "$(printed useradd)"
    run_printed 'redis-cli -h'
    prints hello redis-cli -h 10.0.0.2 get greeting
}

a_stranger_stays_out() {
    stays_out 10.0.0.1
    prints '!(*127.0.0.1*)' raftring-ctl status
    on 10.0.0.1 '! setpriv --reuid 65534 --regid 65534 --clear-groups cat /etc/kv.secret'
}

the_sandbox_of_the_unit_allows_io_uring() {
    on 10.0.0.1 "$(declare -f uses_io_uring); uses_io_uring $(property 10.0.0.1 MainPID)"
}

a_member_is_restarted_after_sigkill() {
    on 10.0.0.2 systemctl kill --signal KILL kv
    eventually prints 1 property 10.0.0.2 NRestarts
    raftring-ctl -e 10.0.0.2:2380 wait --ready
}

# The stop comes after SIGHUP, so it would not find the process if SIGHUP had ended it.
a_member_ignores_sighup_and_stops_cleanly() {
    on 10.0.0.2 systemctl kill --signal HUP kv
    prints hello redis-cli -h 10.0.0.2 get greeting
    on 10.0.0.2 systemctl stop kv
    prints 0 property 10.0.0.2 ExecMainStatus
    on 10.0.0.2 systemctl start kv
}

a_rolling_restart_works() {
    local before
    before=$(property 10.0.0.3 MainPID)
    run_printed 'sudo systemctl restart kv' member/docs/operations.md
    prints "!($before)" property 10.0.0.3 MainPID
}

a_wrong_setting_is_not_restarted() {
    on 10.0.0.2 'echo KV_CLUSTER=other >>/etc/kv.env; systemctl restart kv'
    eventually prints failed property 10.0.0.2 ActiveState
    prints 78 property 10.0.0.2 ExecMainStatus
    prints 0 property 10.0.0.2 NRestarts
    eventually prints '*this member is for cluster "other"*' on 10.0.0.2 journalctl --unit kv --priority err
    on 10.0.0.2 "sed -i /=other/d /etc/kv.env; systemctl start kv"
}

a_backup_is_restored() {
    raftring-ctl wait --can-lose-voter
    raftring-ctl backup kv.backup
    prints OK redis-cli -h 10.0.0.1 set greeting later
    run_printed 'sudo mv -T'
    on 10.0.0.1 'cat >kv.backup' <kv.backup
    on 10.0.0.1 "$(printed 'touch /var/lib/kv/restoring')"
    on 10.0.0.2 systemctl start kv
    on 10.0.0.3 systemctl start kv
    raftring-ctl wait --balanced --can-lose-voter
    eventually prints hello redis-cli -h 10.0.0.3 get greeting
}

# A unit that waits for its restart is "activating", and not "inactive".
a_removed_member_is_not_restarted() {
    raftring-ctl remove --yes 10.0.0.3:2380
    eventually prints inactive property 10.0.0.3 ActiveState
    prints 0 property 10.0.0.3 NRestarts
    on 10.0.0.3 systemctl start kv
    eventually prints inactive property 10.0.0.3 ActiveState
    prints success property 10.0.0.3 Result
}

the_printed_removal_keeps_a_member_out() {
    on 10.0.0.3 'rm -r /var/lib/kv; systemctl start kv'
    raftring-ctl -e 10.0.0.3:2380 wait --ready
    run_printed 'systemctl disable'
    # A boot starts this target.
    on 10.0.0.3 systemctl start multi-user.target
    prints inactive property 10.0.0.3 ActiveState
    prints disabled property 10.0.0.3 UnitFileState
}

the_unit_can_be_masked() {
    on 10.0.0.3 systemctl mask kv
    prints '*is masked*' on 10.0.0.3 '! systemctl start kv'
    on 10.0.0.3 systemctl unmask kv
}

the_reference_service_runs_under_the_unit() {
    local host
    for host in "${hosts[@]}"; do
        on "$host" 'systemctl disable --now kv; rm -rf /var/lib/kv; echo KV_UNKNOWN=1 >>/etc/kv.env'
        on "$host" install target/release/raftring-service /usr/local/bin/kv-server
    done
    for host in "${hosts[@]}"; do
        on "$host" systemctl start kv
    done
    raftring-ctl wait --ready
    on 10.0.0.1 systemctl kill --signal HUP kv
    eventually curl --fail --noproxy '*' --request PUT --data hello 10.0.0.1:6379/kv/greeting
    prints 0 property 10.0.0.1 NRestarts
    eventually prints '*KV_UNKNOWN is not a setting*' on 10.0.0.1 journalctl --unit kv --priority warning..warning
}

run_checks \
    three_machines_boot \
    the_first_member_waits_and_warns_in_the_journal \
    the_printed_commands_start_a_cluster \
    a_stranger_stays_out \
    the_sandbox_of_the_unit_allows_io_uring \
    a_member_is_restarted_after_sigkill \
    a_member_ignores_sighup_and_stops_cleanly \
    a_rolling_restart_works \
    a_wrong_setting_is_not_restarted \
    a_backup_is_restored \
    a_removed_member_is_not_restarted \
    the_printed_removal_keeps_a_member_out \
    the_unit_can_be_masked \
    the_reference_service_runs_under_the_unit
