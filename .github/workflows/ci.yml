name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(github.event_name == 'schedule' && '["all"]' || '["tests", "checks", "simulators"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.part == 'all' && 360 || 60 }}
    # The tests need Debian's etcd, and root for namespaces, mounts and io_uring.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
      # Without it, the container would not see the loop devices that tests create.
      volumes:
        - /dev:/dev
    steps:
      - uses: actions/checkout@v7
        with:
          # The rolling upgrades build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The scripts get nextest, Go, GCC and the linters from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      # That cache keeps only parts of this directory.
      - run: rm -rf target/tools
      - run: .ci/run ${{ matrix.part }}
