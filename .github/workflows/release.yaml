# A tag such as v0.1.0 publishes that version. Each script can be run by hand: docs/development.md#a-release
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95"

jobs:
  test:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with: {go-version: "1.26", cache: false}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # The testbed needs root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run

  publish:
    needs: test
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu
      - run: |
          sudo apt-get update
          sudo apt-get install -y buildah gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static
          sudo tests/testbed/prerequisites --build
      - run: |
          export HOMEPAGE=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          DOWNLOADS=$HOMEPAGE/releases/download .ci/release build "ghcr.io/${GITHUB_REPOSITORY,,}" "$GITHUB_REF_NAME"
      - env:
          GH_TOKEN: ${{ github.token }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          .ci/release push "ghcr.io/${GITHUB_REPOSITORY,,}" "$GITHUB_REF_NAME"
          gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/published/*
