# Functions that build for 64-bit ARM on another processor, and get Debian's packages for it. Sourced after needs.bash.
#
# These packages are unpacked in the target directory, not installed. So the machine gets neither a second architecture nor a second
# rustc, and no installer runs in an emulator.
# shellcheck shell=bash
# shellcheck disable=SC2154 # needs.bash sets root, target and may_install

# shellcheck source=scripts/lib/unpack.bash
source "$root/scripts/lib/unpack.bash"

arm_platform=aarch64-unknown-linux-gnu

# Adds the C compiler, the linker and the C library for ARM to the list of packages.
need_arm_tools() {
    need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
    [ -e /usr/aarch64-linux-gnu/lib/libc.so ] || packages+=(libc6-dev-arm64-cross)
}

# Makes cargo build for ARM from now on: with the usual rustc if rustup has a standard library for it, otherwise with Debian's.
cargo_for_arm() {
    local debian=$target/arm64/rust add="rustup target add $arm_platform"
    have_cargo
    export CARGO_BUILD_TARGET=$arm_platform CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    if has_platform $arm_platform; then
        return
    fi
    if [ ! -x "$debian/rustc" ]; then
        [ "$may_install" = yes ] || die "the standard library of Rust for $arm_platform is missing; get it with: $add"
        # A subshell, because its failure is not the end.
        if (have_platform $arm_platform); then
            return
        fi
        unpack_rustc "$debian"
    fi
    export RUSTC=$debian/rustc
}

# unpack_rustc DIRECTORY: gets Debian's compiler as DIRECTORY/rustc. A standard library fits only the compiler that has built it.
unpack_rustc() {
    local own names
    own=$(dpkg --print-architecture)
    echo "${0##*/}: unpacking Debian's rustc-web in $1 instead" >&2
    update_lists "$own"
    update_lists arm64
    # The C compiler has brought the other libraries. A second C library would not fit this machine's loader.
    names=$(with_dependencies "$own" rustc-web | grep -E 'rust|^lib(llvm|z3|edit|xml|icu|ffi|bsd|md)') ||
        die "this distribution has no package rustc-web; use rustup, or build on an ARM machine"
    rm -rf "$1"
    unpack arm64 "$1" libstd-rust-web-dev
    # shellcheck disable=SC2086 # the list is words
    unpack "$own" "$1" $names
    cat >"$1/rustc" <<'RUSTC'
#!/bin/sh
usr=${0%/*}/usr
LD_LIBRARY_PATH=$usr/lib/$(uname -m)-linux-gnu:$usr/lib exec "$usr/bin/rustc" --sysroot "$usr" "$@"
RUSTC
    chmod +x "$1/rustc"
}
