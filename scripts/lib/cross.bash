# Functions that build for 64-bit ARM on another processor. Sourced after needs.bash.
# shellcheck shell=bash

arm_platform=aarch64-unknown-linux-gnu

# Adds the C compiler, the linker and the C library for ARM to the list of packages.
need_arm_tools() {
    need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
    [ -e /usr/aarch64-linux-gnu/lib/libc.so ] || packages+=(libc6-dev-arm64-cross)
}

# Makes cargo build for ARM from now on.
cargo_for_arm() {
    have_cargo
    have_platform $arm_platform
    export CARGO_BUILD_TARGET=$arm_platform CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
}
