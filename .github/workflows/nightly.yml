name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: all tests
            task: xtask test --nightly
          - name: all planted bugs
            task: xtask score
          - name: all labs
            task: lab check
          - name: the grader
            task: lab check --grader
          - name: soak
            task: sim soak --for 1h
    steps:
      - uses: actions/checkout@v4
      - name: Install the oldest supported Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
      - name: Install the servers and tools
        if: contains(matrix.task, '--nightly')
        run: sudo .ci/install
      - name: Allow sandboxes
        if: contains(matrix.task, '--grader') || contains(matrix.task, '--nightly')
        run: |
          sudo apt-get update && sudo apt-get install -y bubblewrap
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: cargo ${{ matrix.task }}
      - name: Keep the failed runs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: runs-${{ strategy.job-index }}
          path: runs
          if-no-files-found: ignore
