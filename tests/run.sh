#!/usr/bin/env bash
# Runs the tests. It installs missing programs if it may, and lists what it skips.
#
#   tests/run.sh           what every change must pass: the format, and the short tests of the published crates
#   tests/run.sh STEP...   only these steps, such as `transport`, `member` or `lints`: the functions `step_*` in tests/steps/
#   tests/run.sh --long    what CI runs after the short tests: lints, doctests, long tests, simulators, real faults, the rolling
#                          upgrade from the latest release, and rustdoc
#   tests/run.sh --all     both, with more seeds and cases, and what a usual change cannot break: the benchmarks and servers, other
#                          features and releases, the packages as users get them, and the recipes for deployment
#   tests/run.sh --all STEP...
#                          only these steps, with all their seeds and cases
#
# CONTRIBUTING.md lists the variables. The last line sums up all tests, and the exit status is 0 if every step passed.
set -uo pipefail

cd "$(dirname "$0")/.."
all=0
[ "${1-}" != --all ] || all=1
[[ $all = 0 || $# = 1 ]] || shift
for file in tests/steps/*.sh; do
    . "$file"
done

short_steps() {
    build_tests || return
    in_background 0 format
    run tests
    finish_background
}

# These three steps are `--long`, and the jobs of the workflow.
step_checks() {
    need protoc protobuf-compiler
    run scripts dependencies lints features rustdoc api users instructions
}

step_simulators() {
    run perf_script changed_code
}

step_processes() {
    build_long_tests
    run build_release doctests faults examples long_tests variants raft_rs_server raft_rs_faults
}

long_steps() {
    # These steps get the CPU time that the builds and the tests with real processes leave.
    in_background 19 build_instructions simulators
    run processes checks
    finish_background
}

release_steps() {
    run unpublished benchmarks fuzz_targets musl go aeron zeromq other_features
    run raft_rs_large_state raft_rs_upgrade raft_rs_copy
    run packages dependents latest_openraft
    run models simulations exhaustive heavy_tests etcd deployment supervisors redis_clients
}

prepare "$@"
case ${1-} in
"") short_steps ;;
--long) long_steps ;;
--all)
    short_steps
    long_steps
    release_steps
    ;;
*) run "$@" ;;
esac
[[ ${RAFTRING_FUZZ:-0} != 1 || ( $* != --long && $* != --all ) ]] || run fuzz
summarize
