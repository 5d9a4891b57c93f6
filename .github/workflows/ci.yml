# Each job calls one of the scripts that developers run, on Debian.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "17 1 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  run:
    name: ${{ matrix.name }}
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: tests
            runner: ubuntu-24.04
            debian: 13
            command: .ci/run
            results: |
              target/system-tests/*.log
              target/test-runs/*/*.log
          - name: manual-and-licences
            runner: ubuntu-24.04
            debian: 13
            command: scripts/test publishing
            results: target/manual
          # Packages need a glibc at least as new as the one they were built with, so these use the older Debian.
          - name: packages-x86-64
            runner: ubuntu-24.04
            debian: 12
            # Debian's sources are large, and only a release has to offer them.
            command: >-
              scripts/setup server-image &&
              scripts/package server deb archive ${{ github.ref_type == 'tag' && 'sources' || '' }}
            results: target/package
          - name: packages-arm64
            runner: ubuntu-24.04-arm
            debian: 12
            command: scripts/setup server-image && scripts/package server deb archive
            results: target/package
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      image: debian:${{ matrix.debian }}
      # Tests create network namespaces, and the labs that they end need an init that reaps them.
      options: --init --privileged
    steps: &steps
      - name: Install git
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates curl git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          # Tests build earlier releases from their commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Install Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          curl --proto '=https' --silent --show-error --fail https://sh.rustup.rs |
            sh -s -- -y --default-toolchain "$version"
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-node@v6
        with:
          node-version-file: tests/page/package.json
      # Without it, the tests with Kubernetes, S3 and the newest restic would be skipped.
      - name: Install micromamba
        if: startsWith(matrix.name, 'long-')
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: ${{ matrix.command }}
      - uses: actions/upload-artifact@v5
        if: ${{ !cancelled() }}
        with:
          name: ${{ matrix.name }}
          path: ${{ matrix.results }}

  release:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: run
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          pattern: packages-*
          path: target/artifacts
      - run: scripts/collect-release "$GITHUB_REF_NAME" target/artifacts/packages-{x86-64,arm64}
      # The release stays a draft until all its files are there. After a failed upload, run this job again.
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1 ||
            gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Hearth ${GITHUB_REF_NAME#v}" \
              --notes-file target/release-notes.md
          gh release upload "$GITHUB_REF_NAME" --clobber target/release-files/*
          gh release edit "$GITHUB_REF_NAME" --draft=false

  shards:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          sed -n 's/^\[shards\.\(.*\)\]$/\1/p' tests/tiers.toml | jq --raw-input --null-input --raw-output '
            "jobs=\([inputs | {
              name: "long-\(.)",
              command: "scripts/test long --shard \(.)",
              results: "target/system-tests/*.log\ntarget/test-runs/*/*.log"
            }])"' >>"$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.name }}
    needs: shards
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.shards.outputs.jobs) }}
    runs-on: ubuntu-24.04
    # Longer than a test's own limit, so that a hung test is named.
    timeout-minutes: 240
    container:
      image: debian:13
      options: --init --privileged
    steps: *steps
