# `.ci/run` for each pull request and for main. The nightly and release workflows call this one.
name: test

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
    inputs:
      shard: {type: string, default: "", description: A shard of make test-slow to run instead}

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.95"
  # Every run has a new checkout, and a runner has little disk.
  CARGO_INCREMENTAL: "0"

jobs:
  test:
    runs-on: ubuntu-24.04
    # With empty caches, a shard also compiles what it needs.
    timeout-minutes: 90
    steps:
      # The upgrade tests build the last release.
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-go@v7
        with: {go-version: "1.26", cache: false}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - id: cache
        uses: actions/cache/restore@v6
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/etcd-operator
          key: test-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.*', 'hack/tools', 'hack/pins/**', 'tests/testbed/versions.env', 'tests/testbed/go/**') }}
          restore-keys: test-${{ env.RUSTUP_TOOLCHAIN }}-
      # The testbed needs root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
        timeout-minutes: 80
        env:
          SHARD: ${{ inputs.shard }}
      # An archive, because artifacts refuse some characters in file names.
      - if: always()
        run: sudo sh -c 'tar --ignore-failed-read -czf logs.tar.gz target/logs /var/tmp/etcd-operator-test*/kept'
      - if: always()
        uses: actions/upload-artifact@v7
        with: {name: "logs-${{ inputs.shard || 'test' }}-${{ github.run_attempt }}", path: logs.tar.gz, retention-days: 14}
      # The image stores keep their files' owners, which a cache does not. The testbed makes them again.
      - id: tidy
        if: github.event_name == 'push' && github.ref == 'refs/heads/main' && steps.cache.outputs.cache-hit != 'true'
        run: sudo rm -rf ~/.cache/etcd-operator/testbed-*/store-* && sudo chown -R "$USER" ~/.cargo/registry ~/.cache/etcd-operator
      - if: steps.tidy.outcome == 'success'
        uses: actions/cache/save@v6
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/etcd-operator
          key: ${{ steps.cache.outputs.cache-primary-key }}
