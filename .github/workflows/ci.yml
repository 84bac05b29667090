name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    # The tests need Debian's etcd, and root for namespaces, mounts and io_uring.
    container:
      image: rust:1-bookworm
      options: --privileged --init
      # Without it, the container would not see the loop devices that tests create.
      volumes:
        - /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrades build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The scripts get nextest, Go and the linters from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run
