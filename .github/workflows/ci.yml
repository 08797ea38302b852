# Calls the scripts in .ci/: see checks/README.md. actionlint checks this file, but it has not run on GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

env:
  GRISTMILL_REQUIRE_NETNS: 1

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        command:
          - ${{ github.event_name == 'schedule' && '.ci/explore 10' || '.ci/run' }}
          - .ci/run advisories
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 300 || 180 }}
    container:
      # .ci/setup needs root on Debian. Some tests create network namespaces and mount file systems.
      image: rust:1.100-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade and the semver check build released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      # The checkout belongs to the runner's user.
      - run: chown -R root .
      # Only .ci/explore needs this target.
      - run: rustup target add x86_64-pc-windows-msvc
      # Keeps the downloaded crates, the compiled dependencies and cargo-semver-checks.
      - uses: Swatinem/rust-cache@v2
        if: matrix.command != '.ci/run advisories'
        with:
          key: ${{ github.event_name == 'schedule' && 'explore' || 'run' }}-${{ hashFiles('.ci/semver') }}
          cache-directories: ~/.cache/gristmill
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/setup
      - run: ${{ matrix.command }}
      # The cache action would save this directory empty, and .ci/semver would take it for a complete baseline.
      - run: rm -rf target/semver/*-rust-*
