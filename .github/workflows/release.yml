# Builds the packages of a tag, and keeps them as artifacts of the run. It publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  server:
    strategy:
      fail-fast: false
      matrix:
        # On Linux, the container determines the oldest glibc on which the packages run.
        include:
          - { platform: linux-x86_64, runner: ubuntu-26.04, container: "rust:1.100-bookworm" }
          - { platform: linux-arm64, runner: ubuntu-26.04-arm, container: "rust:1.100-bookworm" }
          - { platform: macos-x86_64, runner: macos-26-intel }
          - { platform: macos-arm64, runner: macos-26 }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: runner.os == 'macOS'
        run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: ci/package
      - name: The wheel installs on glibc 2.34
        if: runner.os == 'Linux'
        run: ls target/package/*manylinux_2_34_*.whl
      - run: ci/release/wheel-and-npm/run target/package
      - uses: actions/upload-artifact@v7
        with:
          name: holdfast-${{ matrix.platform }}
          path: target/package
          if-no-files-found: error

  clients:
    runs-on: ubuntu-26.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: ci/package clients
      - uses: actions/upload-artifact@v7
        with:
          name: holdfast-clients
          path: target/package
          if-no-files-found: error
