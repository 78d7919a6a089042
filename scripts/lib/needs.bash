# Functions that find or install what the scripts need. Sourced by the other scripts.
# shellcheck shell=bash

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck disable=SC2034 # used by the scripts that source this
target=${CARGO_TARGET_DIR:-$root/target}
# shellcheck disable=SC2034 # used by the scripts that source this
cargo_test=(cargo test --profile quick --locked -j"$(nproc)" --manifest-path "$root/Cargo.toml")
may_install=yes
packages=()

die() {
    echo "${0##*/}: $*" >&2
    exit 1
}

# need PROGRAM PACKAGE: adds the Debian package to the list if the program is missing.
need() {
    command -v "$1" >/dev/null || packages+=("$2")
}

# Runs a command as root, with sudo if necessary.
as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        die "this needs root, and there is no sudo; as root run: $*"
    fi
}

# Prints and installs the packages in the list; with --no-install, only prints them.
install_needed() {
    [ ${#packages[@]} -gt 0 ] || return 0
    local list
    list=$(printf '%s\n' "${packages[@]}" | sort -u | tr '\n' ' ')
    [ "$may_install" = yes ] || die "missing packages: ${list}(Debian, Ubuntu: apt-get install ${list% })"
    command -v apt-get >/dev/null || die "missing programs; install the equivalents of these Debian packages: $list"
    echo "${0##*/}: installing ${list% } with apt-get" >&2
    # The lock serializes scripts that run at the same time.
    as_root flock "$root/scripts" apt-get update -qq >&2
    # shellcheck disable=SC2086 # the list is words
    as_root flock "$root/scripts" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $list >&2
    packages=()
}

# Finds cargo in PATH or in the directory of rustup, or installs Rust with rustup.
have_cargo() {
    command -v cargo >/dev/null && return
    export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
    command -v cargo >/dev/null && return
    local how="curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal -c clippy -c rustfmt"
    [ "$may_install" = yes ] || die "cargo is missing; get it with: $how"
    need curl curl
    install_needed
    echo "${0##*/}: installing Rust with rustup from https://sh.rustup.rs" >&2
    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal -c clippy -c rustfmt >&2
    command -v cargo >/dev/null || die "rustup has finished, but cargo is still missing"
}

# have_platform TARGET: finds Rust's standard library for this target, or installs it with rustup.
have_platform() {
    has_platform "$1" && return
    local add="rustup target add $1" missing="the standard library of Rust for $1 is missing"
    command -v rustup >/dev/null || die "$missing, and there is no rustup to get it; install Rust from https://rustup.rs, then run: $add"
    [ "$may_install" = yes ] || die "$missing; get it with: $add"
    echo "${0##*/}: installing the standard library of Rust for $1 with rustup" >&2
    # In the directory of the source, because it can select a toolchain.
    (cd "$root" && rustup target add "$1" >&2) || die "$missing, and rustup cannot install it (the reason is above)"
    has_platform "$1" || die "$missing for $(command -v rustc), which is not that of rustup; put the directory of rustup first in PATH"
}

has_platform() {
    compgen -G "$(rustc --print target-libdir --target "$1")/libstd-*.rlib" >/dev/null
}

# build PROFILE [ARGUMENT…]: builds the program. Cargo shows its progress only on a terminal; elsewhere this prints a line each minute.
build() {
    local build=(cargo build --profile "$@" --locked -j"$(nproc)" --manifest-path "$root/Cargo.toml")
    local reporter ended=0
    if [ -t 2 ]; then
        "${build[@]}"
        return
    fi
    # The sleep may outlive this script, and must not keep its output pipe open.
    while sleep 60 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do
        echo "${0##*/}: building keelfs, $SECONDS s so far; the first time it takes some minutes" >&2
    done &
    reporter=$!
    "${build[@]}" --quiet || ended=$?
    kill "$reporter"
    return "$ended"
}

# Builds $target/quick/keelfs. With the examples, cargo gives the dependencies the same features as for tests, which then reuse the build.
build_quick() {
    build quick --bins --examples
}

# Ends the script if the kernel does not provide FUSE.
have_fuse() {
    [ -e /dev/fuse ] || die "/dev/fuse is missing: run modprobe fuse; for a container, use --device /dev/fuse --cap-add SYS_ADMIN"
}
