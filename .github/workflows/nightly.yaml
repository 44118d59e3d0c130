# Every shard of `make test-slow`, each on its own runner. The release workflow calls this one.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - id: list
        shell: bash
        run: hack/tiers shards | jq -Rnr '"shards=\([inputs])"' >>"$GITHUB_OUTPUT"

  # Not in every run, where a new advisory would fail changes that have nothing to do with it.
  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - run: hack/tools cargo-deny
      - run: PATH="$(hack/tools --print-dir):$PATH" cargo deny --locked check advisories

  shard:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.list.outputs.shards) }}
    uses: ./.github/workflows/test.yaml
    with:
      shard: ${{ matrix.shard }}
