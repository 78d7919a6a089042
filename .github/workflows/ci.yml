# Runs the gate for changes, builds the Debian packages, and attaches them to the release of a tag.
#
# The gate and the builds run as root in a container with Debian 12. tests/run/machines needs Debian, and a package needs a C library at
# least as new as that of the system on which it was built. The version of Rust is `rust-version` of Cargo.toml.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.95-bookworm
      # The tests mount file systems, and create namespaces and control groups. They also wait for the end of orphaned processes,
      # which an init process must reap.
      options: --privileged --init
      volumes:
        # The container's own /dev would lack the loop devices that are created after its start.
        - /dev:/dev
        # The tests compare keelfs with a local file system, which should not be the container's overlay.
        - scratch:/tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install what the scripts do not install themselves
        run: |
          rustup component add clippy rustfmt
          apt-get update
          apt-get install -y --no-install-recommends procps
      - name: Run the gate
        run: .ci/run

  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.95-bookworm
    strategy:
      fail-fast: false
      matrix:
        include:
          - arch: amd64
            command: scripts/package
          - arch: arm64
            command: scripts/package --arch arm64
    name: package (${{ matrix.arch }})
    env:
      DEBFULLNAME: ${{ github.repository_owner }}
      DEBEMAIL: ${{ github.repository_owner }}@users.noreply.github.com
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The versions of the program and of the package come from git.
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build the package
        run: ${{ matrix.command }}
      - uses: actions/upload-artifact@v6
        with:
          name: keelfs-${{ matrix.arch }}
          path: target/keelfs*.deb
          if-no-files-found: error

  release:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [gate, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          pattern: keelfs-*
          merge-multiple: true
      - name: Attach the packages and their checksums
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          packages=(keelfs.deb keelfs-arm64.deb)
          sha256sum "${packages[@]}" >SHA256SUMS
          # The release exists if its tag was created on GitHub, or if this job is repeated.
          if gh release view "$GITHUB_REF_NAME"; then
            gh release upload "$GITHUB_REF_NAME" --clobber "${packages[@]}" SHA256SUMS
          else
            gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes "${packages[@]}" SHA256SUMS
          fi
