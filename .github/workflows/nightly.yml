# The long steps of the test gate. Each job draws a new seed. A test in xtask checks that no long step is missing here.
name: nightly

on:
  schedule:
    - cron: 17 1 * * *
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        include:
          - only: full-*,typed-*,p4-record,book,html
          - only: search-*
          - only: sanitize-*,libfuzzer*,bpf-planted
          - only: quickstart*
          - only: cargo-test*
          - only: minimal-debian-*
          - only: lab-*,wheel,redis-*,postgresql-*,release-instructions
          - only: ops-*,soak
          - only: chaos-*
          - only: nics-*,debian13
          - only: rdma-*,server-guest
          - only: stored-*
          - only: upgrade-*,mixed-*
          - only: dist-*
          - only: package-*
    uses: ./.github/workflows/gate.yml
    with:
      only: ${{ matrix.only }}

  # The other jobs only interpret the P4 source. This image has the real compiler and BMv2.
  bmv2:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: p4lang/p4c
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install --yes --no-install-recommends ca-certificates curl git
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.100.1
      # The gate would skip the step without these programs.
      - run: hash p4c-bm2-ss simple_switch simple_switch_CLI
      - run: deploy/test.sh --only p4-bmv2
        env:
          # This image may lack DPDK, which would be an unexpected skip.
          CI: ''

  # This step needs a Docker engine, so it runs outside a container.
  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - run: deploy/test.sh --long --only containers
        env:
          # This machine has no DPDK, which would be an unexpected skip.
          CI: ''
      - run: cat target/gate/containers.log && ! grep SKIPPED target/gate/containers.log
