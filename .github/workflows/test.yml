# The ordinary run of the test gate.
name: test

on:
  push:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ordinary:
    uses: ./.github/workflows/gate.yml
