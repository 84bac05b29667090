#!/usr/bin/env bash
# Runs the tests. It installs missing programs if it may, and lists what it skips.
#
#   tests/run.sh           what every change must pass: format, lints, and the tests of every package
#   tests/run.sh --long    what CI runs after that: the long tests, the member's simulator in brief, rolling upgrades
#                          from 0.4.0 and later, real faults, the oldest supported Rust, and more lints
#   tests/run.sh --all     both, with all cases and more seeds of the simulators, the loom models, musl, rolling upgrades
#                          from releases before 0.4.0, every combination of epoll and TLS, the tests with aws-lc and the
#                          prost codec, three releases of etcd, the advisories of dependencies, the recipes under systemd
#                          and podman, the packages, and the clients of Redis
#   tests/run.sh STEP...   only these steps: the functions `step_*` in tests/steps/
#
# CONTRIBUTING.md lists the variables. The last line sums up all tests, and the exit status is 0 if every step passed.
set -uo pipefail

cd "$(dirname "$0")/.."
all=0
[ "${1-}" != --all ] || all=1
for file in tests/steps/*.sh; do
    . "$file"
done

short_steps() {
    in_background format
    run tests
    finish_background
}

# Tests that mostly wait run beside steps that only need the CPU.
long_steps() {
    run examples member_load
    run build_release
    # A step in the background that installed it could meet the lock of another installation.
    need protoc protobuf-compiler
    in_background build_etcd lints rustdoc features fuzz_targets rust_version go dependencies scripts
    run long_tests variants
    finish_background
    in_background member_simulator
    run deployment faults etcd
    finish_background
    [ "$all" = 0 ] || run simulations models musl packages
    [ "$all" = 0 ] || run other_features old_upgrades exhaustive dependents latest_openraft supervisors redis_clients
    [ "${RAFTRING_FUZZ:-0}" != 1 ] || run fuzz
}

prepare "$@"
case ${1-} in
"") short_steps ;;
--long) long_steps ;;
--all)
    short_steps
    long_steps
    ;;
*) run "$@" ;;
esac
summarize
