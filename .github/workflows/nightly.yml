name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --cgroupns host --volume /var/lib/docker
    timeout-minutes: 300 # The longest part takes 70 CPU-minutes on a slow machine, after a cold build.
    strategy:
      fail-fast: false
      matrix:
        part:
          - crates
          - testbed
          - applications
          - images
          - disks
          - servers
          - gallery
          - project
          - search
          - suites
          - simulated
          - bugs
          - coverage
          - labs
          - lint
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The upgrade starts from the last release.
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.part }}
      - name: Install the servers and tools
        run: bash .ci/install
      - name: Install the servers of examples/servers/README.md
        if: matrix.part == 'servers' || matrix.part == 'gallery'
        env:
          DEBIAN_FRONTEND: noninteractive
        run: examples/servers/tried.py --packages all | xargs apt-get install -y --no-install-recommends
      - run: apt-get install -y libgdbm-dev golang-github-hashicorp-raft-dev
        if: matrix.part == 'gallery' || matrix.part == 'images'
      - run: testbed/tracer/suites/compare.py --packages | xargs apt-get install -y
        if: matrix.part == 'suites'
      - run: rustup component add llvm-tools
        if: matrix.part == 'coverage'
      - name: Remember the passes
        uses: actions/cache@v6
        with:
          path: target/passes
          key: passes-${{ matrix.part }}-${{ github.run_id }}
          restore-keys: passes-${{ matrix.part }}-
      - run: cargo xtask nightly ${{ matrix.part }}
      - name: Keep the failed runs
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: runs-${{ matrix.part }}
          path: runs
          if-no-files-found: ignore
