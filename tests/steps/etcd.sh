# Tests with the newest etcd of several releases, built from its published modules.

etcd_releases=(3.5 3.6 3.7)

# Tests of the raft server that start etcd members. Others start the etcd that is installed.
with_etcd=(etcd_member mixed duties joining losses users)

# etcd has `--max-learners` since 3.6.
without_max_learners=(--skip duties::a_member_of_ours_with_another_limit_of_learners)

# Tests that need a later etcd than Debian 12's, and therefore run only in this file's steps.
with_new_etcd=("${without_max_learners[1]}" upgrades::etcd)

# Without a network, the program of an earlier run is used.
build_etcd() (
    mkdir -p "$2" && cd "$2" || exit
    [ -e go.mod ] || go mod init etcd >/dev/null 2>&1
    {
        timeout 600 go get "go.etcd.io/etcd/server/v3@v$1" && go build -o etcd go.etcd.io/etcd/server/v3
    } >build.log 2>&1 || [ -x etcd ]
)

step_etcd() {
    local release left_out cluster=(with_few_threads test_unpublished --bin raft_server --test cluster)
    for release in "${etcd_releases[@]}"; do
        if [ ! -x "$target/etcd/$release/etcd" ] && ! build_etcd "$release" "$target/etcd/$release"; then
            tail "$target/etcd/$release/build.log"
            skip "tests with etcd $release: Go is not installed, or its build failed: see $target/etcd/$release"
            return
        fi
        # `restored::` needs an etcd before 3.6, and runs with the installed one.
        left_out=(--skip restored:: --skip upgrades::etcd)
        [ "$release" != 3.5 ] || left_out+=("${without_max_learners[@]}")
        step "etcd $release" with PATH="$target/etcd/$release:$PATH" "${cluster[@]}" -- --include-ignored "${with_etcd[@]}" \
            "${left_out[@]}"
    done
    step "upgrades of etcd" with RAFTRING_ETCD_RELEASES="$target/etcd" "${cluster[@]}" -- --include-ignored upgrades::etcd
}
