# first-start.sh CASE COMMAND…: the command, `scripts/cluster start` or `scripts/test`, meets a machine that lacks something.
# shellcheck shell=bash
set -euxo pipefail
# shellcheck source=tests/integration/scripts/machine.sh
source tests/integration/scripts/machine.sh

script=$2
arguments=("${@:3}")
command=("$script" "${arguments[@]}")
without_installing=("$script" --no-install "${arguments[@]}")
# A cluster of the developer in ./cluster must not count.
if [ "$script" = scripts/cluster ]; then
    command+=(--dir "$HOME/cluster")
fi

another_system() {
    mock uname 'echo Darwin'
    without nproc apt-get fusermount3
    refuses 'only on Linux, and this is Darwin' "${command[@]}"
}

old_kernel() {
    mock uname "[ \$1 = -r ] && echo 5.15.0-91-generic || echo Linux"
    builds_with "$rust_version.0" "${command[@]}"
    says 'needs Linux 6.1 or later, and this is 5.15.0'
}

rust_of_debian() {
    rust_in "$HOME/bin" 1.65.0
    refuses "needs Rust $rust_version or later, but $HOME/bin/cargo has version 1.65.0" "${without_installing[@]}"
    follow_the_advice
    builds_with 1.1000.0 "${without_installing[@]}"
    rm -r "$HOME/.cargo"
    builds_with 1.1000.0 "${command[@]}"
    grep -e --no-modify-path "$HOME/rustup-options"
}

old_toolchain() {
    with_rustup
    mock rustc 'echo rustc 1.9.0'
    refuses 'rustc has version 1.9.0' "${without_installing[@]}"
    follow_the_advice
    builds_with 1.1000.0 "${without_installing[@]}"
    rm -r "$HOME/toolchains"
    # This is rustup without a default toolchain.
    mock cargo false
    refuses 'cargo does not run' "${without_installing[@]}"
    builds_with 1.1000.0 "${command[@]}"
}

no_network() {
    without cargo
    mock curl 'exit 6'
    refuses "cannot install Rust (the reason is above); keelfs needs Rust $rust_version" "${command[@]}"
}

make_bare() {
    without cargo rustc cc curl fusermount3
    rm "$HOME/certificates"
}

bare_image() {
    make_bare
    builds_with 1.1000.0 "${command[@]}"
}

compiler_without_headers() {
    mock cc false
    refuses build-essential "${without_installing[@]}"
}

no_installing() {
    make_bare
    refuses 'cargo is missing' "${without_installing[@]}"
    [ ! -e "$HOME/lists" ]
    follow_the_advice
    builds_with 1.1000.0 "${without_installing[@]}"
}

no_sudo() {
    make_bare
    as_user
    mock sudo 'echo "not in the sudoers file" >&2; exit 1'
    refuses 'as root, run: apt-get update && apt-get install' "${command[@]}"
    without sudo
    refuses 'there is no sudo' "${command[@]}"
    follow_the_advice
    builds_with 1.1000.0 "${command[@]}"
}

missing_tools() {
    without coreutils vim
    builds_with "$rust_version.0" "${command[@]}"
    [ ! -e "$HOME/lists" ]
    builds_with "$rust_version.0" "${command[@]}" --slow
    command -v vim
    # Another distribution.
    without apt-get setfacl promtool
    builds_with "$rust_version.0" "${command[@]}"
    builds_with "$rust_version.0" "${command[@]}" --slow
}

typing_error() {
    local ended=0
    rm "$HOME/target/release/keelfs"
    "$script" --help | grep usage
    "$script" strat || ended=$?
    [ $ended = 2 ]
    [ ! -e "$HOME/built" ]
}

# The other cases run as root, in a mount namespace of their own.

hide_fuse() {
    mount -t tmpfs tmpfs /dev
    mknod -m 666 /dev/null c 1 3
    ln -s /proc/self/fd /dev/fd
}

without_capability() {
    setpriv --bounding-set "-$1" --inh-caps "-$1" "${@:2}"
}

no_device() {
    hide_fuse
    without fusermount3
    refuses '/dev/fuse is missing; as root, run: modprobe fuse' "${command[@]}"
    [ ! -e "$HOME/lists" ]
    # A device without a driver cannot be opened. This number is reserved for examples.
    mknod /dev/fuse c 60 0
    refuses 'cannot open /dev/fuse' "${command[@]}"
}

device_of_root() {
    hide_fuse
    as_user
    touch /dev/fuse
    chmod 0 /dev/fuse
    refuses 'as root, run: chmod 666 /dev/fuse' without_capability dac_override "${command[@]}"
    chmod 666 /dev/fuse
    builds_with "$rust_version.0" without_capability dac_override "${command[@]}"
}

no_mount_table() {
    mount -t tmpfs tmpfs /etc
    as_user
    refuses '/etc/mtab is missing' "$script" --no-install start --dir "$HOME/cluster"
    builds_with "$rust_version.0" scripts/test --no-install
    says 'will be skipped: /etc/mtab is missing'
    builds_with "$rust_version.0" "${command[@]}"
    grep ' /etc tmpfs ' /etc/mtab
    rm /etc/mtab
    builds_with "$rust_version.0" scripts/test
    grep ' /etc tmpfs ' /etc/mtab
    rm /etc/mtab
    without sudo
    refuses 'as root, run: ln -s ../proc/self/mounts /etc/mtab' "${command[@]}"
}

unprivileged_container() {
    refuses '--cap-add SYS_ADMIN' without_capability sys_admin "${command[@]}"
    as_user
    refuses '--cap-add SYS_ADMIN' without_capability sys_admin "${command[@]}"
}

no_mount_is_needed() {
    builds_with "$rust_version.0" without_capability sys_admin scripts/test
    says 'will be skipped: mounting needs the capability SYS_ADMIN'
    hide_fuse
    builds_with "$rust_version.0" scripts/test
    says 'will be skipped: /dev/fuse is missing'
    builds_with "$rust_version.0" "${command[@]}" --no-mount
    mkdir "$HOME/cluster"
    touch "$HOME/cluster/cluster.toml"
    builds_with "$rust_version.0" "${command[@]}"
}

target_of_root() {
    chmod 555 "$HOME/target"
    refuses 'as root, run: chown -R' without_capability dac_override "${command[@]}"
}

"$1"
