# The systemd unit and the Kubernetes manifests of the reference service.

step_deployment() {
    build_tests || return
    if command -v systemd-analyze >/dev/null; then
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
    sed "s|/usr/local/bin|$target/debug|" member/service/deploy/kv.service >"$logs/kv.service"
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
    "$target/tools/kubernetes/bin/python" member/service/tests/kubernetes.py "$target/debug/raftring-service" && return
    [ $? = 77 ] && [ "${RAFTRING_REQUIRE_NETWORK_NAMESPACES-}" != 1 ] &&
        skip "the pods of the Kubernetes manifests: no network namespaces here (they need root and iproute2)"
}
