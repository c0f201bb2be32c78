# Checks the dependencies against the RustSec database. It runs daily, because advisories appear without a commit.
name: advisories

on:
  schedule:
    - cron: 43 4 * * *
  push:
    paths: [Cargo.lock, deny.toml]
  pull_request:
    paths: [Cargo.lock, deny.toml]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      # The newest version, because the format of the database changes.
      - run: cargo +stable install --locked cargo-deny
      - run: cargo deny --locked --all-features check advisories
