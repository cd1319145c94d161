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
      # .ci/install needs root and Debian's packages.
      image: gcc:16
      # The fault suites create namespaces and mounts, and killed nodes must be reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@master
        with:
          # `rust-version` in Cargo.toml.
          toolchain: "1.100"
          components: clippy, rustfmt
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: actions/setup-go@v6
        with:
          go-version-file: chaos-tests/conformance/go/go.mod
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install what the suites run
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends procps zstd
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
