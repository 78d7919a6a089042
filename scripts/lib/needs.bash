# Functions that find or install what the scripts need. Sourced by the other scripts.
# shellcheck shell=bash

say() {
    echo "${0##*/}: $*" >&2
}

die() {
    say "$@"
    exit 1
}

# This comes first, because other systems lack programs that the next lines use.
[ "$(uname -s)" = Linux ] ||
    die "keelfs runs only on Linux, and this is $(uname -s); clone and run it in a virtual machine with Debian or Ubuntu"

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck disable=SC2034 # used by the scripts that source this
target=${CARGO_TARGET_DIR:-$root/target}
# shellcheck disable=SC2034 # used by the scripts that source this
cargo_test=(cargo test --profile quick --locked --manifest-path "$root/Cargo.toml")
# shellcheck source=scripts/lib/capacity.bash
source "$root/scripts/lib/capacity.bash"
export CARGO_BUILD_JOBS=${CARGO_BUILD_JOBS:-$(build_jobs)}
may_install=yes
packages=()
declared_programs=()
rust_version_min=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' "$root/Cargo.toml")
# Without the last option, AppArmor forbids mounts in a container.
container_options="--device /dev/fuse --cap-add SYS_ADMIN --security-opt apparmor=unconfined"

# Without this file, fusermount3 mounts for an ordinary user, but cannot unmount. systemd creates it at the boot, so a chroot lacks it.
link_mount_table="ln -s ../proc/self/mounts /etc/mtab"

# is_at_least VERSION MINIMUM
is_at_least() {
    [ "$(printf '%s\n' "$1" "$2" | sort -V | sed -n 1p)" = "$2" ]
}

# need PROGRAM PACKAGE: declares the program, and adds its Debian package to the list if the program is missing.
need() {
    declared_programs+=("$1")
    command -v "$1" >/dev/null || packages+=("$2")
}

# Adds what a build needs to the list. Call it last before install_needed, so that one run names all that is missing.
need_build_tools() {
    # A compiler can be installed without the headers of the C library.
    cc -E -include stdio.h - </dev/null &>/dev/null || packages+=(build-essential)
    need_certificates
    find_rust && return
    need_rust_installer
    # In this case, install_needed ends the script before have_cargo can say it.
    if [ "$may_install" = no ] && [ ${#packages[@]} -gt 0 ]; then
        say "$(rust_advice)"
    fi
}

# This does not declare curl, because a machine that has Rust does not get it.
need_rust_installer() {
    command -v rustup >/dev/null || command -v curl >/dev/null || packages+=(curl)
}

# curl, rustup and cargo cannot download without certificates. Debian's packages of these programs only recommend them.
need_certificates() {
    command -v apt-get >/dev/null || return 0
    [ "$(dpkg-query --show --showformat '${db:Status-Status}' ca-certificates 2>/dev/null)" = installed ] || packages+=(ca-certificates)
}

# Prints and installs the packages in the list; with --no-install, only prints them.
install_needed() {
    [ ${#packages[@]} -gt 0 ] || return 0
    local list install advice sudo=() ended=0
    list=$(printf '%s\n' "${packages[@]}" | LC_ALL=C sort -u | tr '\n' ' ')
    list=${list% }
    install="apt-get install -y --no-install-recommends $list"
    advice="as root, run: apt-get update && $install"
    command -v apt-get >/dev/null || die "missing programs; install the equivalents of these Debian packages: $list"
    [ "$may_install" = yes ] || die "missing packages; $advice"
    if [ "$(id -u)" != 0 ]; then
        command -v sudo >/dev/null || die "missing packages, and there is no sudo to install them; $advice"
        sudo=(sudo)
    fi
    say "installing $list with apt-get"
    # The lock serializes scripts that run at the same time.
    "${sudo[@]}" flock "$root/scripts" sh -c "apt-get update -qq && DEBIAN_FRONTEND=noninteractive $install -qq" >&2 || ended=$?
    if [ $ended != 0 ]; then
        say "cannot install the missing packages (the reason is above); $advice"
        exit $ended
    fi
    packages=()
}

# Like install_needed, for packages without which the script can go on. Leaves out those that this distribution does not have.
install_if_possible() {
    local package wanted=("${packages[@]}")
    # Each subshell contains the exit of a failure.
    if [ ${#wanted[@]} -gt 0 ] && ! (install_needed) && [ "$may_install" = yes ]; then
        packages=()
        for package in "${wanted[@]}"; do
            if apt-get install --simulate "$package" &>/dev/null; then
                packages+=("$package")
            fi
        done
        [ ${#packages[@]} = ${#wanted[@]} ] || (install_needed) || true
    fi
    packages=()
}

# Prints why the cargo and rustc in PATH cannot build keelfs, or nothing if they can.
rust_problem() {
    local program version
    for program in cargo "${RUSTC:-rustc}"; do
        # Otherwise this question could make rustup download a toolchain.
        version=$(RUSTUP_AUTO_INSTALL=0 "$program" --version 2>/dev/null | sed -n '1s/^[^ ]* \([0-9][0-9.]*\).*/\1/p') || true
        if ! command -v "$program" >/dev/null; then
            echo "$program is missing"
            return
        elif [ -z "$version" ]; then
            echo "$(command -v "$program") does not run"
            return
        elif ! is_at_least "$version" "$rust_version_min"; then
            echo "$(command -v "$program") has version $version"
            return
        fi
    done
}

# Puts a Rust that is new enough first in PATH, or fails. Tries PATH, the default toolchain of rustup, and the toolchain of rust_installer.
find_rust() {
    local cargo
    [ -n "$(rust_problem)" ] || return 0
    export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
    [ -n "$(rust_problem)" ] || return 0
    cargo=$(RUSTUP_AUTO_INSTALL=0 rustup which --toolchain "$rust_version_min" cargo 2>/dev/null) || return
    export PATH="${cargo%/*}:$PATH" RUSTUP_TOOLCHAIN=$rust_version_min
    [ -z "$(rust_problem)" ]
}

# Prints the command that installs a Rust for find_rust. If the user has another Rust, that one stays the default.
rust_installer() {
    local parts="--profile minimal -c clippy -c rustfmt"
    if command -v rustup >/dev/null; then
        echo "rustup toolchain install $rust_version_min $parts"
        return
    fi
    if command -v cargo >/dev/null; then
        parts+=" --no-modify-path"
    fi
    echo "curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y $parts"
}

rust_advice() {
    echo "keelfs needs Rust $rust_version_min or later, but $(rust_problem); run: $(rust_installer)"
}

# Finds a Rust that is new enough, or installs it with rustup.
have_cargo() {
    find_rust && return
    [ "$may_install" = yes ] || die "$(rust_advice)"
    need_certificates
    need_rust_installer
    install_needed
    say "$(rust_problem); installing Rust with: $(rust_installer)"
    (eval "$(rust_installer)") >&2 || die "cannot install Rust (the reason is above); $(rust_advice)"
    find_rust || die "rustup has finished, but $(rust_problem); keelfs needs Rust $rust_version_min or later"
}

# have_crate PROGRAM VERSION [OPTION…]: puts this version of a tool first in PATH. Builds the crate of that name in the target
# directory if necessary, with these options of `cargo install`.
have_crate() {
    local program=$1 version=$2 tools=$target/tools
    local install=(cargo install --locked --debug --root "$tools" "$program@$version" "${@:3}")
    have_cargo
    export PATH="$tools/bin:$PATH"
    if [[ $("$program" --version 2>/dev/null) == "$program "?(v)"$version" ]]; then
        return
    fi
    [ "$may_install" = yes ] || die "$program $version is missing; get it with: ${install[*]}"
    need cc build-essential
    install_needed
    say "building $program $version (a minute or two)"
    CARGO_PROFILE_DEV_DEBUG=0 CARGO_TARGET_DIR=$tools/build "${install[@]}" --quiet
    rm -rf "$tools/build"
}

# have_platform TARGET: finds Rust's standard library for this target, or installs it with rustup.
have_platform() {
    has_platform "$1" && return
    local add="rustup target add $1" missing="the standard library of Rust for $1 is missing"
    command -v rustup >/dev/null || die "$missing, and there is no rustup to get it; install Rust from https://rustup.rs, then run: $add"
    [ "$may_install" = yes ] || die "$missing; get it with: $add"
    say "installing the standard library of Rust for $1 with rustup"
    # In the directory of the source, because it can select a toolchain.
    (cd "$root" && rustup target add "$1" >&2) || die "$missing, and rustup cannot install it (the reason is above)"
    has_platform "$1" || die "$missing for $(command -v rustc), which is not that of rustup; put the directory of rustup first in PATH"
}

has_platform() {
    compgen -G "$(rustc --print target-libdir --target "$1")/libstd-*.rlib" >/dev/null
}

# build PROFILE [ARGUMENT…]: builds the program. Cargo shows its progress only on a terminal; elsewhere this prints a line each minute.
build() {
    local build=(cargo build --profile "$@" --locked --manifest-path "$root/Cargo.toml")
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

# Ends the script if this user cannot write to the target directory, as after a first build with sudo.
have_target() {
    local directory chown
    for directory in "$target" "$target/quick"; do
        if [ -e "$directory" ] && [ ! -w "$directory" ]; then
            printf -v chown 'chown -R %q %q' "$(id -u)" "$(readlink -f "$target")"
            die "cannot write to $directory; set CARGO_TARGET_DIR to another directory, or as root, run: $chown"
        fi
    done
}

check_kernel() {
    is_at_least "$(uname -r)" 6.1 || say "warning: keelfs needs Linux 6.1 or later, and this is $(uname -r); mounts may misbehave"
}

# have_fuse [ALTERNATIVE]: ends the script if the kernel does not provide FUSE. Warns of a kernel that is too old for the promises.
# shellcheck disable=SC2120 # the argument is optional
have_fuse() {
    check_kernel
    [ -e /dev/fuse ] || die "$(mount_problem)${1:+; $1}"
}

# Creates /etc/mtab if it is missing. If that fails, mount_problem gives the remedy.
install_mount_table() {
    [[ -e /dev/fuse && ! -e /etc/mtab && $may_install == yes ]] || return 0
    local sudo=()
    [ "$(id -u)" = 0 ] || sudo=(sudo)
    say "creating /etc/mtab for fusermount3 with: $link_mount_table"
    "${sudo[@]}" sh -c "$link_mount_table" || true
}

# Prints why this user cannot mount, and the remedy. Prints nothing if no obstacle is known.
mount_problem() {
    # Root mounts by itself. Other users run fusermount3, which is set-user-ID, and so gets the capabilities of the bounding set.
    local set=CapEff sys_admin_bit=21 capabilities
    [ "$(id -u)" = 0 ] || set=CapBnd
    capabilities=$(sed -n "s/^$set:\s*//p" /proc/self/status)
    if [ ! -e /dev/fuse ]; then
        echo "/dev/fuse is missing; as root, run: modprobe fuse; or start the container with: $container_options"
    elif grep -q 'SMP Sun Jan 10 15:06:54 PST 2016' /proc/version; then
        # See src/fuse/mount/kernel.rs.
        echo "the sandbox gVisor lacks parts of FUSE that keelfs needs; mount outside the sandbox"
    elif (((0x$capabilities >> sys_admin_bit & 1) == 0)); then
        echo "mounting needs the capability SYS_ADMIN; start the container with: $container_options"
    elif [ ! -r /dev/fuse ] || [ ! -w /dev/fuse ]; then
        echo "this user has no access to /dev/fuse; as root, run: chmod 666 /dev/fuse; or start the container with: $container_options"
    elif ! (: <>/dev/fuse) 2>/dev/null; then
        echo "cannot open /dev/fuse; as root, run: modprobe fuse; or start the container with: $container_options"
    elif [ "$(id -u)" != 0 ] && [ ! -e /etc/mtab ]; then
        echo "/etc/mtab is missing, so fusermount3 cannot unmount; as root, run: $link_mount_table"
    fi
}
