name: CI

on:
  push:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    # The tests use Debian's packages of Chromium, RocksDB and ZooKeeper.
    container: debian:bookworm
    timeout-minutes: 60
    steps:
      - name: Install a compiler
        run: apt-get update && apt-get install -y build-essential curl git procps python3-pip
      - uses: actions/checkout@v4
      - name: Install the oldest supported Rust
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          curl -sSf https://sh.rustup.rs | sh -s -- -y --default-toolchain "$version"
          echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      - uses: Swatinem/rust-cache@v2
      - name: Install what the tests need, and run `cargo xtask ci`
        run: bash .ci/run
        env:
          PIP_BREAK_SYSTEM_PACKAGES: "1"
