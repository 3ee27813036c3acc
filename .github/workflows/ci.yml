name: CI

on:
  push:
    branches: [main] # Another branch has its pull request, and a tag has the release.
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # Together, these jobs run all of `.ci/run`. A test that lacks a tool fails its job.
  ci:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    # The tests use Debian's servers, and create namespaces and containers.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --cgroupns host --volume /var/lib/docker
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: [lint, store, servers, crates, simulated, examples]
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.part }}
      - run: bash .ci/run --no-skip ${{ matrix.part }}

  # Arm has no virtual time, so the tests that need it are skipped here, and named.
  arm:
    runs-on: ubuntu-24.04-arm
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --cgroupns host --volume /var/lib/docker
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: arm
      - run: bash .ci/run
