# Builds everything on 64-bit Arm, and runs the tests that need neither x86-64 nor its instruction counts.
name: aarch64

on:
  schedule:
    - cron: 47 2 * * *
  workflow_dispatch:

permissions:
  contents: read

jobs:
  aarch64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 120
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build all programs and tests, with DPDK
        run: |
          . deploy/packages.sh
          need_all
          need_dpdk
          cargo build --locked --workspace --all-targets --features "$ALL_BACK_ENDS"
      - name: Test the protocol, the cryptography, the storage and the back ends
        run: >-
          cargo test --locked --no-fail-fast --features dataplane/dpdk
          -p r2p2 -p r2p2-mac -p raft-core -p hovercraft -p hovercraft-types -p hovercraft-tls -p hovercraft-storage -p dataplane
      - name: Kill the leader of a cluster under load, and check the history
        run: deploy/quickstart.sh
