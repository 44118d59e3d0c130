# A tag such as v0.1.0 publishes that version. Each script can be run by hand: docs/contributing/development.md#a-release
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
    uses: ./.github/workflows/test.yaml

  slow:
    uses: ./.github/workflows/nightly.yaml

  # The plugin and etcd-migrate, each built and started once on its own platform.
  tools:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, prepare: sudo apt-get update && sudo apt-get install -y protobuf-compiler}
          - {runner: ubuntu-24.04-arm, prepare: sudo apt-get update && sudo apt-get install -y protobuf-compiler}
          - {runner: macos-15-intel, prepare: brew install protobuf}
          - {runner: macos-15, prepare: brew install protobuf}
          - {runner: windows-2025, prepare: choco install -y protoc}
    runs-on: ${{ matrix.runner }}
    # Windows cannot run hack/protoc.
    env: {PROTOC: protoc}
    defaults:
      run: {shell: bash}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: ${{ matrix.prepare }}
      - run: hack/plugin --with-migrate
      - if: matrix.runner == 'ubuntu-24.04'
        run: hack/tools other-glibc && sudo env "HOME=$HOME" hack/test-static target/plugin/{kubectl-etcd,etcd-migrate}
      - uses: actions/upload-artifact@v7
        with: {name: "tools-${{ matrix.runner }}", path: target/plugin/*.tar.gz, if-no-files-found: error}

  publish:
    needs: [test, slow, tools]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      # cosign signs with the identity of this workflow. docs/contributing/release-artifacts.md has this file's name.
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu
      - run: |
          sudo apt-get update
          sudo apt-get install -y buildah gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static
          sudo tests/testbed/prerequisites --build
          hack/tools helm cosign
          hack/tools --print-dir >>"$GITHUB_PATH"
      - uses: actions/download-artifact@v8
        with: {pattern: tools-*, merge-multiple: true, path: "${{ runner.temp }}/tools"}
      - run: |
          export ARCHIVES=$RUNNER_TEMP/tools HOMEPAGE=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          DOWNLOADS=$HOMEPAGE/releases/download .ci/release build "ghcr.io/${GITHUB_REPOSITORY,,}" "$GITHUB_REF_NAME"
      - env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # buildah, helm and cosign all read Docker's credentials.
          docker login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          .ci/release push "ghcr.io/${GITHUB_REPOSITORY,,}" "$GITHUB_REF_NAME"
          prerelease=$([[ $GITHUB_REF_NAME == *-* ]] && echo true || echo false)
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$prerelease" --generate-notes target/published/*
