# Runs the gate for changes, and builds and installs the Debian packages. For a tag, it then publishes the packages and the manual.
# "Making a release" in CONTRIBUTING.md names the settings that the repository needs.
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
  # All other jobs wait for this one, so a wrong tag fails before anything is built.
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.version.outputs.version }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Read the version, and compare the tag with it
        id: version
        run: |
          fail() { echo "::error::$1" && exit 1; }
          version=$(sed -n '/^\[workspace\.package\]$/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
          [[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || fail "[workspace.package] in Cargo.toml has no version of the form X.Y.Z"
          if [[ $GITHUB_REF == refs/tags/* ]]; then
            [ "$GITHUB_REF" = "refs/tags/v$version" ] || fail "the tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version"
            grep --quiet --fixed-strings --line-regexp "## $version" CHANGELOG.md || fail "CHANGELOG.md has no section $version"
          fi
          echo "version=$version" >>"$GITHUB_OUTPUT"

  gate:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      # The tests mount file systems, and create namespaces and control groups. They also wait for the end of orphaned processes,
      # which an init process must reap.
      options: --privileged --init
      volumes:
        # The container's own /dev would lack the loop devices that are created after its start.
        - /dev:/dev
        # The tests compare keelfs with a local file system, which should not be the container's overlay.
        - scratch:/tmp
    steps:
      - uses: actions/checkout@v7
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

  manual:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Render the book, and check its links
        run: tests/run/manual
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/manual
          # The default is one day, after which a failed job `pages` could not be repeated.
          retention-days: 30

  package:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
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
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The versions of the program and of the package come from git.
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build the package
        run: ${{ matrix.command }}
      - uses: actions/upload-artifact@v7
        with:
          name: keelfs-${{ matrix.arch }}
          path: target/keelfs*.deb
          if-no-files-found: error

  # Installs each package as docs/installation.md says, on a system that has neither Rust nor the source.
  install:
    needs: [version, package]
    strategy:
      fail-fast: false
      matrix:
        include:
          - arch: amd64
            runner: ubuntu-24.04
          - arch: arm64
            runner: ubuntu-24.04-arm
    name: install (${{ matrix.arch }})
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    container:
      # In the slim image, dpkg would skip /usr/share/doc.
      image: debian:12
      # The nodes of a trial cluster are orphaned processes, which an init process must reap.
      options: --init
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: keelfs-${{ matrix.arch }}
      - name: Install the package
        run: dpkg -i keelfs*.deb
      - name: Check the versions and the book
        run: |
          set -x
          # The program adds its commit to the version, and the package adds the time of that commit.
          program=$(keelfs --version)
          package=$(dpkg-query --show --showformat '${Version}' keelfs)
          [ "${program% (*}" = "keelfs $VERSION" ]
          [ "${package%+*}" = "$VERSION" ]
          [ -s /usr/share/doc/keelfs/html/index.html ]
      # This container may not mount. The gate tests mounts.
      - name: Store a file in a trial cluster
        run: |
          set -x
          keelfs cluster start --nodes 3 --no-mount
          echo hello | keelfs write /greeting
          [ "$(keelfs read /greeting)" = hello ]
          keelfs cluster stop

  release:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [version, gate, manual, install]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: keelfs-*
          merge-multiple: true
      - name: Take the notes from CHANGELOG.md
        run: |
          top=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME
          # In the notes of a release, GitHub shows each line break, and relative links do not start at the top.
          awk -v heading="## $VERSION" '/^## / { is_wanted = ($0 == heading); next } is_wanted' CHANGELOG.md |
            sed --null-data --regexp-extended "s|\n  | |g; s|\]\(([^):]+)\)|]($top/\1)|g" >notes.md
          printf '\nBefore you upgrade, read [Upgrades](%s/docs/upgrades.md).\n' "$top" >>notes.md
      - name: Attach the packages and their checksums
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          packages=(keelfs.deb keelfs-arm64.deb)
          sha256sum "${packages[@]}" >SHA256SUMS
          # The release exists, perhaps as a draft, if it was prepared on GitHub, or if this job is repeated.
          if gh release view "$GITHUB_REF_NAME"; then
            gh release upload "$GITHUB_REF_NAME" --clobber "${packages[@]}" SHA256SUMS
            gh release edit "$GITHUB_REF_NAME" --draft=false
          else
            gh release create "$GITHUB_REF_NAME" --verify-tag --title "keelfs $VERSION" --notes-file notes.md "${packages[@]}" SHA256SUMS
          fi

  # Only tags deploy, so the site shows the manual of a release. If main deployed too, Pages could ignore the tag's deployment of the same
  # commit: see issue 383 of actions/deploy-pages.
  pages:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - uses: actions/deploy-pages@v5
        id: deployment
