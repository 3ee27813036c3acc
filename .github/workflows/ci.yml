name: CI

on:
  push:
    branches: ["**"] # For a tag, the release calls this workflow.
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
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part: [lint, store, servers, crates, simulated, examples]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.part }}
      - run: bash .ci/run --no-skip ${{ matrix.part }}
