name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      part:
        description: A part of `make long` to run in place of `make test`
        default: ""

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}-${{ inputs.part }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 330 || 180 }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false

      - uses: actions/setup-go@v6
        with:
          go-version-file: jepsen-like-tests/rig/peers/etcd/go.mod
          cache: false

      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"

      - uses: actions/setup-node@v6
        with:
          node-version: 26

      # RocksDB, cargo's tools and the S3 server come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25

      - name: Install Maven
        working-directory: ${{ runner.temp }}
        run: |
          mvn -q -B dependency:unpack -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory=. -DmarkersDirectory=.
          echo "$PWD/apache-maven-3.10.3/bin" >>"$GITHUB_PATH"

      - name: Install the Rust version of Cargo.toml
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"

      # Each nightly run can add programs, so it saves them under a new key.
      - name: Restore RocksDB and the third-party programs
        id: programs
        uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/engram/*
            !~/.cache/engram/target
            !~/.cache/engram/source*
            !~/.cache/engram/last-passes.json
          key: engram-${{ hashFiles('Cargo.lock', 'build/fetch/**', 'jepsen-like-tests/**/go.sum') }}-${{ github.event_name == 'schedule' && github.run_id || inputs.part }}
          restore-keys: engram-

      # Cargo compares modification times, so the output is saved with the copy of the sources that build/mirror.sh keeps.
      - name: Restore Rust's build output
        uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/engram/source
            ~/.cache/engram/source.index
            ~/.cache/engram/target/debug/build
          key: rust-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml') }}-${{ github.event_name == 'schedule' || inputs.part }}

      - name: Restore the times at which the suites last passed
        uses: actions/cache/restore@v4
        with:
          path: ~/.cache/engram/last-passes.json
          key: last-passes-
          restore-keys: last-passes-

      # Ubuntu's etcd has fixed the faults that the suite "known faults" looks for.
      - name: Unpack Debian 12's etcd
        run: |
          mkdir -p ~/.cache/engram/old-etcd
          docker run --rm --volume ~/.cache/engram/old-etcd:/out --workdir /tmp debian:12 \
            sh -ec 'apt-get update -qq; apt-get download etcd-server; dpkg-deb -x etcd-server_*.deb /out'

      # The tests of packages and nodes need root, for their namespaces.
      - name: Test
        env:
          PART: ${{ inputs.part }}
        run: |
          trap 'sudo chown -R "$USER" ~/.cache/engram ~/.cargo' EXIT
          target=(test)
          [ -z "$PART" ] || target=(long "PART=$PART")
          [ "$GITHUB_EVENT_NAME" != schedule ] || target=(long MINUTES=120)
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make "${target[@]}"

      # The programs take long to build, so they are kept after a failure too.
      - name: Save RocksDB and the third-party programs
        if: always() && steps.programs.outputs.cache-hit != 'true'
        uses: actions/cache/save@v4
        with:
          path: |
            ~/.cache/engram/*
            !~/.cache/engram/target
            !~/.cache/engram/source*
            !~/.cache/engram/last-passes.json
          key: ${{ steps.programs.outputs.cache-primary-key }}

      # A suite that fails must not make the next run repeat those that passed.
      - name: Save the times at which the suites last passed
        if: always() && github.event_name == 'schedule'
        uses: actions/cache/save@v4
        with:
          path: ~/.cache/engram/last-passes.json
          key: last-passes-${{ github.run_id }}-${{ github.run_attempt }}
