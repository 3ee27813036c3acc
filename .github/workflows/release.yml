name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  nightly:
    uses: ./.github/workflows/nightly.yml

  packaging:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --cgroupns host --volume /var/lib/docker
    timeout-minutes: 300 # `packages` takes 100 CPU-minutes on a slow machine.
    strategy:
      fail-fast: false
      matrix:
        part:
          - installed
          - packages
          - dockerfile
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.part }}
      - run: bash .ci/install
      - run: pip install maturin uv
      - run: cargo xtask packaging ${{ matrix.part }}

  archive:
    runs-on: ubuntu-24.04
    # The programs then run with glibc 2.36 and later.
    container: rust:1.100-bookworm
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag is the version, and extract its notes
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
            exit 1
          fi
          mkdir -p target
          awk -v version="$version" '/^## / { inside = ($2 == version); next } inside' \
            CHANGELOG.md > target/notes.md
          test -s target/notes.md
      - name: Install maturin
        run: |
          apt-get update
          apt-get install -y --no-install-recommends python3-pip
          pip install --break-system-packages 'maturin>=1.9,<2'
      - run: cargo package --locked -p 'splitbrain*'
      - run: cargo xtask dist
      - run: cp target/notes.md target/archive
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/archive

  try:
    needs: archive
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/archive
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/try-packages

  publish:
    needs: [ci, nightly, packaging, try]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md ./*.tar.gz* ./*.whl*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  # Needs Pages with the source "GitHub Actions", and the tags `v*` allowed in its environment.
  book:
    needs: publish
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    permissions:
      contents: read
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/checkout@v7
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          cargo install --locked mdbook --version 0.5.2
          cargo xtask book --source-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/book
      - id: deploy
        uses: actions/deploy-pages@v5
