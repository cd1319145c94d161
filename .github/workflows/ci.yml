name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      # .ci/install needs root and Debian's packages. The version is `rust-version` in Cargo.toml.
      image: rust:1.95-bookworm
      # The fault suites create namespaces and mounts, and killed nodes must be reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: chaos-tests/conformance/go/go.mod
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install Python, Java and Rust's linters
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends python3-venv default-jdk-headless maven procps zstd
          rustup component add clippy rustfmt
      - name: Run every check
        run: |
          # The checkout belongs to the runner's user.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          bash .ci/run
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: chaos-report
          path: .chaos-report
          include-hidden-files: true
          if-no-files-found: ignore
