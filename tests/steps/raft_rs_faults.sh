# The example server on raft-rs, as real processes under faults.

# It shares its build with `step_raft_rs_server`. `--all` runs more seeds.
step_raft_rs_faults() {
    has_protoc || return 0
    [ "$(id -u)" != 0 ] || need nft nftables
    step "the raft-rs server under faults" run_raft_rs_faults
}

# The script exits with 77 if this machine cannot run it, and says why.
run_raft_rs_faults() {
    local seeds=(ci)
    [ "$all" = 0 ] || seeds=(1..21)
    member/faults/raft_rs.sh "${seeds[@]}" && return
    [ $? = 77 ] && skip "the raft-rs server under faults: member/faults/raft_rs.sh names what this machine lacks"
}
