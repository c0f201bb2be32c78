# Builds and tests the packages of a published release, and attaches them to it.
name: release

on:
  release:
    types: [published]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
      - run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "::error::The tag $GITHUB_REF_NAME is not the version in Cargo.toml. Name it vVERSION."; exit 1; }

  packages:
    needs: version
    uses: ./.github/workflows/gate.yml
    with:
      only: package-*
      packages: true

  # Only this job may write, and it runs no code from the repository or its dependencies.
  attach:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
      - run: sha256sum -- *.deb *.tar.gz >SHA256SUMS
      - run: gh release upload --repo "$GITHUB_REPOSITORY" -- "$GITHUB_REF_NAME" *.deb *.tar.gz SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
