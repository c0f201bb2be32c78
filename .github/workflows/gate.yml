# Runs deploy/test.sh on Debian 12. The container is privileged for network namespaces, BPF programs and guests.
name: gate

on:
  workflow_call:
    inputs:
      only:
        description: The long steps to run. Without any, this is .ci/run.
        type: string
        default: ''
      packages:
        description: Whether to keep the packages that the steps have built, as the artifact `packages`.
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # It runs deploy/test.sh, and then deploy/test.sh --ci.
      - if: inputs.only == ''
        run: .ci/run
      - if: inputs.only != ''
        run: deploy/test.sh --long --only "$ONLY"
        env:
          ONLY: ${{ inputs.only }}
      - if: inputs.packages
        uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/package/out
          if-no-files-found: error
      - if: always()
        run: echo "LOGS=logs-$ONLY" | tr -d '*' >>"$GITHUB_ENV"
        env:
          ONLY: ${{ inputs.only || 'ordinary' }}
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ env.LOGS }}
          path: |
            target/gate/*.log
            target/gate/*.tsv
