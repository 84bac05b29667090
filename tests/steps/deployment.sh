# The recipes in member/deploy/.

step_deployment() {
    build_tests && build_unpublished || return
    if need systemd-analyze systemd; then
        step "systemd unit" verify_unit
    else
        skip "the systemd unit: no systemd-analyze"
    fi
    if install_schemas; then
        step "Kubernetes manifests" run_manifests
    else
        skip "the Kubernetes manifests: kubernetes-validate cannot be installed (Debian: apt-get install python3-venv)"
    fi
}

# The program must exist. An unknown key is only a warning, so any line about the unit is a failure.
verify_unit() {
    sed "s|/usr/local/bin/kv-server|$target/debug/raftring-redis|" member/deploy/kv.service >"$logs/kv.service"
    local output status=0
    output=$(systemd-analyze verify "$logs/kv.service" 2>&1) || status=1
    echo "$output"
    [[ $status = 0 && $output != *kv.service* ]]
}

# The package has the OpenAPI schemas of Kubernetes' releases.
install_schemas() {
    from_pypi kubernetes kubernetes-validate==1.37.0
}

run_manifests() {
    local status=0
    PYTHONDONTWRITEBYTECODE=1 "$target/tools/kubernetes/bin/python" member/deploy/tests/kubernetes.py \
        "$target"/debug/raftring-{redis,ctl} || status=$?
    [[ $status = 77 && ${RAFTRING_REQUIRE_NETWORK_NAMESPACES-} != 1 ]] || return $status
    skip "the pods of the Kubernetes manifests: no network namespaces here (they need root and iproute2)"
}

step_supervisors() {
    local tree=$target/tools/debian
    if [ "$(id -u)" != 0 ] || ! grep -q :memory: /proc/self/cgroup || ! member/deploy/tests/isolate.sh true; then
        skip "systemd and podman: they need root, namespaces and cgroups v1"
    elif ! install_supervisors || ! install_system "$tree"; then
        skip "systemd and podman: their packages cannot be installed (they need apt-get and debootstrap)"
    elif build_tests && build_unpublished; then
        step "systemd" member/deploy/tests/isolate.sh member/deploy/tests/systemd.sh "$tree" "$target/debug"
        step "containers" member/deploy/tests/isolate.sh member/deploy/tests/containers.sh "$tree" "$target/debug"
    fi
}

# SYSTEMD_OFFLINE keeps the packages from starting their services.
install_supervisors() {
    local packages=(aardvark-dns debootstrap iptables netavark podman procps runc systemd-container)
    are_installed "${packages[@]}" || with SYSTEMD_OFFLINE=1 install --no-install-recommends "${packages[@]}"
    are_installed "${packages[@]}"
}

are_installed() {
    [ "$(dpkg-query --show --showformat '${db:Status-Status}\n' "$@" 2>&1 | sort -u)" = installed ]
}

# install_system <directory>: installs the release of this machine, whose C library the programs are linked with.
install_system() {
    local release included=dbus,iproute2,sudo,systemd,systemd-sysv
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    [ "$(cat "$1/installed" 2>/dev/null)" != "$release $included" ] || return 0
    echo "== installing $release into $1"
    rm -rf --one-file-system "$1"
    mkdir -p "$1"
    # An interrupted debootstrap would leave its mounts behind.
    unshare --mount debootstrap --variant=minbase --include="$included" "$release" "$1" >/dev/null &&
        echo "$release $included" >"$1/installed"
}
