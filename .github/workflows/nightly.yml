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
    timeout-minutes: 75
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
          - installed
          - packages
          - dockerfile
    steps:
      - uses: actions/checkout@v4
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
      - run: pip install maturin uv
        if: matrix.part == 'packages'
      - run: cargo xtask nightly ${{ matrix.part }}
      - name: Keep the failed runs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: runs-${{ matrix.part }}
          path: runs
          if-no-files-found: ignore
