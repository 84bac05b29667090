# Tools that the tests need. On Debian a missing one is installed if permissions allow it.

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif command -v sudo >/dev/null && sudo -n true 2>/dev/null; then
        sudo "$@"
    else
        return 1
    fi
}

# Installs Debian packages if permissions allow it. Retries, because a new machine may have no package
# lists yet or be installing updates, and the network may be down for a while.
install() {
    if ! command -v apt-get >/dev/null || ! as_root true; then
        return
    fi
    echo "== installing $*"
    local pause
    for pause in 0 5 15 30; do
        as_root env DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=120 install -y "$@" \
            >/dev/null 2>&1 && return
        sleep "$pause"
        as_root apt-get update >/dev/null 2>&1
    done
}

# need <program> <Debian packages...>: fails if the program is still missing.
need() {
    command -v "$1" >/dev/null || install "${@:2}"
    command -v "$1" >/dev/null
}

# Tests report what they skip for lack of these.
install_test_tools() {
    need etcd etcd-server etcd-client && need etcdctl etcd-client
    need curl curl
    need openssl openssl
    need redis-cli redis-tools
    need strace strace
    # Only root can use them.
    [ "$(id -u)" != 0 ] || { need ip iproute2; need mkfs.ext4 e2fsprogs; }
}

# Its source would take longer to build than the tests, so it comes only from conda-forge. The tests also run without it.
install_nextest() {
    has_nextest || conda_program cargo-nextest 0.9.132
}

# Older releases cannot read .config/nextest.toml.
has_nextest() {
    cargo nextest --version 2>/dev/null | awk -F '[ .]' 'NR == 1 { is_recent = $2 > 0 || $3 > 9 || $4 >= 98 } END { exit !is_recent }'
}

# Only raft-rs's prost codec needs it.
has_protoc() {
    need protoc protobuf-compiler && return
    skip "what needs raft-rs with prost: no protoc (Debian: apt-get install protobuf-compiler)"
    return 1
}

# unpack_program <program of Prometheus> <Debian packages...>: takes it from the first of them that exists, into the target directory.
unpack_program() {
    local directory=$target/unpacked package
    [[ :$PATH: = *:$directory:* ]] || PATH=$PATH:$directory
    ! command -v "$1" >/dev/null && command -v apt-get >/dev/null || return 0
    echo "== unpacking $1"
    # The package lists may be missing or outdated.
    as_root apt-get update >/dev/null 2>&1
    for package in "${@:2}"; do
        ! apt-cache show "$package" 2>/dev/null | grep -q '^Filename:' || break
    done
    (
        mkdir -p "$directory" && cd "$directory" && apt-get download "$package" &&
            dpkg-deb --extract ./*.deb files && mv files/usr/bin/prom* .
    ) >/dev/null 2>&1
    rm -rf "$directory/files" "$directory"/*.deb
}

# An installation of Prometheus would start its server. Debian 12 has promtool in the same package.
install_prometheus() {
    unpack_program prometheus prometheus
    unpack_program promtool promtool prometheus
}

# The parts of the Rust toolchain that a minimal one lacks.
component() {
    local name=$1 command=$2
    cargo "$command" --version >/dev/null 2>&1 && return
    echo "== adding $name"
    rustup component add "$name" >/dev/null 2>&1
    cargo "$command" --version >/dev/null 2>&1 && return
    skip "$name: not in this toolchain, and 'rustup component add $name' did not help"
    return 1
}

# from_conda_forge <name> <packages...>: installs them into $target/tools/<name>. Fails without micromamba.
from_conda_forge() {
    local directory=$target/tools/$1 pause
    command -v micromamba >/dev/null || return
    [ "$(cat "$directory/installed" 2>/dev/null)" != "${*:2}" ] || return 0
    echo "== installing ${*:2}"
    for pause in 0 15 30; do
        sleep "$pause"
        rm -rf "$directory"
        micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge "${@:2}" &&
            echo "${*:2}" >"$directory/installed" && return
    done
    return 1
}

# conda_program <package> <version>: puts the program of that package first in the PATH.
conda_program() {
    from_conda_forge "$1" "$1=$2" && PATH=$target/tools/$1/bin:$PATH
}

# from_pypi <name> <packages...>: installs them into the virtual environment $target/tools/<name>.
from_pypi() {
    local directory=$target/tools/$1
    python3 -c 'import ensurepip' 2>/dev/null || install python3-venv
    python3 -m venv "$directory" && "$directory/bin/pip" install --quiet --disable-pip-version-check "${@:2}"
}

has_c_compiler() {
    cc -std=c23 -E - </dev/null >/dev/null 2>&1
}

install_c_compiler() {
    has_c_compiler || conda_program gcc 16
    has_c_compiler
}

# What each go.mod requires.
go_version=1.27

# An older Go is enough if it can download that toolchain.
has_go() {
    (cd perf/rivals/go-rafthttp && go list iter) >/dev/null 2>&1
}

install_go() {
    has_go || conda_program go-nocgo "$go_version" || install golang-go
    has_go
}
