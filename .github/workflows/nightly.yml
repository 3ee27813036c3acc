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
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --cgroupns host --volume /var/lib/docker
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: documentation and simulated lints
            task: xtask lint
          - name: all tests
            task: xtask test --nightly --no-skip
          - name: all planted bugs
            task: xtask score
          - name: coverage of recovery
            task: xtask coverage
          - name: the model
            task: model check --preset quick
          - name: all labs
            task: lab check
          - name: the grader
            task: lab check --grader
          - name: soak
            task: sim soak --for 1h
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
        with:
          cache: ${{ strategy.job-index }}
      - name: Install the servers and tools
        if: contains(matrix.task, '--grader') || contains(matrix.task, '--nightly')
        run: bash .ci/install
      - name: Install the servers of docs/servers.md
        if: contains(matrix.task, '--nightly')
        env:
          DEBIAN_FRONTEND: noninteractive
        run: apt-get install -y --no-install-recommends $(examples/servers/tried.py --packages all)
      - name: Install micromamba, for the servers from conda-forge
        if: contains(matrix.task, '--nightly')
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup component add llvm-tools
        if: contains(matrix.task, 'coverage')
      - run: cargo ${{ matrix.task }}
      - name: Keep the failed runs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: runs-${{ strategy.job-index }}
          path: runs
          if-no-files-found: ignore
