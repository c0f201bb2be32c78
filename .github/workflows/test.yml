# Runs .ci/run on each push: deploy/test.sh, and then deploy/test.sh --ci.
name: test

on:
  push:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.ref != 'refs/heads/main' }}

jobs:
  ordinary:
    # A branch of this repository is already tested by its push.
    if: github.event_name == 'push' || github.event.pull_request.head.repo.fork
    uses: ./.github/workflows/gate.yml
