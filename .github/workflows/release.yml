name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: x86_64, runner: ubuntu-24.04 }
          - { arch: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false

      - uses: actions/setup-go@v6
        with:
          go-version-file: jepsen-like-tests/rig/peers/etcd/go.mod
          cache: false

      # The compiler and glibc 2.28 come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - name: Install the Rust version of Cargo.toml
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,llvm-tools
          rustup default "$version"

      # The tests of the packages need root, for their namespaces.
      - name: Build and test the packages
        run: |
          trap 'sudo chown -R "$USER" . ~/.cache/engram ~/.cargo' EXIT
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make release

      - uses: actions/upload-artifact@v4
        with:
          name: engram-${{ matrix.arch }}
          path: dist/
          if-no-files-found: error
