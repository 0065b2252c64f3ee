name: CI

on:
  push:
    branches: [main]
  pull_request:
  # These two run the full gate.
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-26.04
    timeout-minutes: 360
    env:
      FULL: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    # The gate installs Debian's packages, and some tests create namespaces.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size 1g
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The full gate takes programs of earlier releases from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # For actionlint, and the tools of the full gate.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - if: env.FULL != 'true'
        run: .ci/run
      - if: env.FULL == 'true'
        run: .ci/run --full --keep-going
      # Not part of the gate, whose result must depend only on the commit.
      - if: env.FULL == 'true' && !cancelled()
        run: ci/recipes/run latest
      # Not left to the gate, which skips it if the database of advisories is unreachable.
      - if: env.FULL == 'true' && !cancelled()
        run: cargo install --locked cargo-deny@0.22.3 && cargo deny check advisories sources
