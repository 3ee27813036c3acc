name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  archive:
    runs-on: ubuntu-24.04
    # The programs then run with glibc 2.36 and later.
    container: rust:1.95-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version, and extract its notes
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
            exit 1
          fi
          mkdir -p target/archive
          awk -v version="$version" '/^## / { inside = ($2 == version); next } inside' \
            CHANGELOG.md > target/archive/notes.md
          test -s target/archive/notes.md
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/archive

  try:
    needs: archive
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - name: Run both programs in an empty container
        run: |
          sha256sum --check ./*.sha256
          docker run --rm --user 65534 --workdir /tmp --volume "$PWD:/dist:ro" debian:bookworm-slim \
            sh -ec 'tar -xzf /dist/*.tar.gz --strip-components 1
                    PATH=$PWD/bin:$PATH
                    kv cluster > cluster.log 2>&1 &
                    timeout 60 sh -c "until kv info; do sleep 1; done"
                    kv load --duration 2s --history history.jsonl
                    splitbrain check history.jsonl --guarantee linearizable'

  publish:
    needs: try
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md ./*.tar.gz*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  # Needs Pages with the source "GitHub Actions", and the tags `v*` allowed in its environment.
  book:
    needs: publish
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    permissions:
      contents: read
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/checkout@v4
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          cargo install --locked mdbook --version 0.5.2
          cargo xtask book --source-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/book
      - id: deploy
        uses: actions/deploy-pages@v4
