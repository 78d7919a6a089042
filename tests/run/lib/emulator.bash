# Functions that boot a kernel of Debian in the emulator QEMU. Sourced after needs.bash; $arch is amd64 or arm64.
#
# The guest sees the files of this machine, but cannot change them. It has a /tmp and a /run of its own, and on ARM also a /usr.
# shellcheck shell=bash
# shellcheck disable=SC2154 # needs.bash sets root and target, and the script sets arch

# shellcheck source=scripts/lib/cross.bash
source "$root/scripts/lib/cross.bash"
# shellcheck source=scripts/lib/unpack.bash
source "$root/scripts/lib/unpack.bash"

# shellcheck disable=SC2034 # used by the scripts that source this
arm_kernel=linux-image-6.12-arm64-16k

# Ends the script if the guest could not see one of these paths.
expect_visible() {
    local path
    for path; do
        [[ $path/ != /tmp/* && $path/ != /run/* ]] || die "the guest has a /tmp and a /run of its own; move $path"
        [[ $path/ != /usr/* || $arch = amd64 ]] || die "the guest has a /usr of its own; move $path"
    done
}

# Installs the emulator, and unpacks the programs of the guest in $system.
have_emulator() {
    local names=(busybox-static) all
    [ "$(id -u)" = 0 ] || die "needs root to show this machine's files to the guest: sudo -E tests/run/${0##*/}"
    expect_visible "$root" "$target"
    if [ "$arch" = arm64 ]; then
        need qemu-system-aarch64 qemu-system-arm
        need_arm_tools
        names+=(bash dash coreutils diffutils findutils grep sed util-linux mount libc-bin acl libacl1-dev)
    else
        need qemu-system-x86_64 qemu-system-x86
    fi
    need cc build-essential
    need cpio cpio
    need depmod kmod
    need xz xz-utils
    need mkfs.ext4 e2fsprogs
    need ip iproute2
    install_needed
    update_lists "$arch"
    system=$target/$arch/system
    if ! grep -qsxF "${names[*]}" "$system/unpacked"; then
        # The linker has its own C library.
        all=$(with_dependencies "$arch" "${names[@]}" | grep -vx libc6-dev)
        # shellcheck disable=SC2086 # the list is words
        unpack "$arch" "$system" $all
        # pjdfstest calls it, and only an installer would create the link.
        ln -sf busybox "$system/usr/bin/which"
        echo "${names[*]}" >"$system/unpacked"
    fi
}

# have_kernel PACKAGE: unpacks this kernel, or the one that it depends on, in $kernel.
have_kernel() {
    local image
    image=$(apt_for "$arch" apt-cache depends "$1" | sed -n 's/^ *Depends: \(linux-image-.*\)/\1/p') ||
        die "there is no package $1 for $arch; name another kernel"
    kernel=$target/kernels/${image:=$1}
    if [ ! -e "$kernel/unpacked" ]; then
        rm -rf "$kernel"
        unpack "$arch" "$kernel" "$image"
        depmod -b "$kernel" "$(ls "$kernel/lib/modules")"
        touch "$kernel/unpacked"
    fi
}

# have_arm_programs [--no-install]: builds what an ARM guest tests, and exports where it is. Later builds are for ARM too.
have_arm_programs() {
    local package=${KEELFS_ARM_PACKAGE-} needed
    [ -n "$package" ] || package=$("$root/scripts/package" "$@" --arch arm64)
    [ "$(dpkg-deb --field "$package" Architecture)" = arm64 ] || die "$package is not a package for arm64"
    needed=$(with_dependencies arm64 "$(readlink -f "$package")") || die "apt cannot install $package on arm64"
    [[ $needed != *-cross* ]] || die "$package depends on a library of the cross compiler"
    dpkg-deb -x "$package" "$target/arm64/package"
    export KEELFS_PROGRAM=$target/arm64/package/usr/bin/keelfs KEELFS_TOOLS=$target/arm64/tools
    cargo_for_arm
    # pjdfstest links to libacl.
    RUSTFLAGS="-L $system/usr/lib/aarch64-linux-gnu" "$root/tests/run/posix" "$@" --only tools >/dev/null
}

# arm_tests CARGO-ARGUMENT…: builds these tests, and prints their paths. The package's program does the work, so they are not optimized.
arm_tests() {
    CARGO_INCREMENTAL=0 RUSTFLAGS=-Copt-level=0 cargo test --no-run --quiet --locked --manifest-path "$root/Cargo.toml" \
        --message-format json-render-diagnostics "$@" | sed -n 's/.*"executable":"\([^"]*-[0-9a-f]\{16\}\)".*/\1/p'
}

# make_guest DIRECTORY COMMAND…: creates the disk and the first files of a guest. They load the modules of $kernel, mount the rest,
# and run the command.
make_guest() {
    local files=$1/files command=("${@:2}") module number=100
    rm -rf "$files" "$1/disk"
    mkfs.ext4 -q "$1/disk" 8G >/dev/null
    mkdir -p "$files"/{host,modules}
    cp "$system/bin/busybox" "$files"
    for module in $(modprobe -d "$kernel" -S "$(ls "$kernel/lib/modules")" -a --show-depends virtio_pci virtio_blk virtio_net \
        9pnet_virtio 9p crc32c_generic ext4 fuse loop overlay veth bridge sch_tbf tcp_diag | awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
        number=$((number + 1))
        xz -dcf "$module" >"$files/modules/$number.ko"
    done
    cat >"$files/init" <<INIT
#!/busybox sh
for module in /modules/*; do /busybox insmod \$module 2>/dev/null; done
/busybox mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 host /host
[ $arch = amd64 ] || /busybox mount -o bind '/host$(readlink -f "$system")/usr' /host/usr
/busybox mount -t proc proc /host/proc
/busybox mount -t sysfs sys /host/sys
/busybox mount -t devtmpfs dev /host/dev
/busybox ln -s /proc/self/fd /host/dev/fd
/busybox ln -s fd/0 /host/dev/stdin
/busybox ln -s fd/1 /host/dev/stdout
/busybox ln -s fd/2 /host/dev/stderr
/busybox chmod 666 /host/dev/fuse
/busybox mkdir /host/dev/shm /host/dev/pts
/busybox mount -t devpts pts /host/dev/pts
/busybox mount -t tmpfs -o mode=755 run /host/run
/busybox mount -t tmpfs shm /host/dev/shm
/busybox mount -t ext4 /host/dev/vda /host/tmp
/busybox chmod 1777 /host/tmp
/busybox ip link set lo up
/busybox hostname guest
ulimit -n 524288
$(export -p | grep -E '^declare -x (PATH|HOME|CARGO_TARGET_DIR|KEELFS_[A-Z_]*)=' | sed 's/^declare -x/export/')
[ $arch = amd64 ] || PATH=/usr/sbin:/usr/bin
# After a mere chroot, a process could not create a user namespace, and would lose its root when it enters a mount namespace.
cd /host
/busybox mount -o move . /
/busybox chroot . ${command[*]@Q} <dev/null
/busybox poweroff -f
INIT
    chmod +x "$files/init"
    (cd "$files" && find . | cpio --quiet -o -H newc) >"$1/initrd"
}

# boot DIRECTORY [QEMU-ARGUMENT…]: runs that guest until its command ends. Its console is the standard input and output.
boot() {
    # With fixed addresses, the emulator need not translate a program again for each process.
    local machine flags='quiet panic=-1 mitigations=off norandmaps'
    case $arch in
        # A simple processor, and its own counter as the clock, are the fastest to emulate.
        amd64) machine=(qemu-system-x86_64 -cpu Nehalem -append "console=ttyS0 tsc=reliable $flags") ;;
        # The processor of the Raspberry Pi 5. It has pages of 16 KiB, and no signed pointers, which are slow to emulate.
        arm64) machine=(qemu-system-aarch64 -machine virt -cpu cortex-a76 -append "console=ttyAMA0 $flags") ;;
    esac
    timeout --foreground 50m "${machine[@]}" -accel tcg -smp "${KEELFS_GUEST_PROCESSORS:-2}" -m 4G \
        -nodefaults -no-reboot -display none -serial stdio \
        -kernel "$kernel"/boot/vmlinuz-* -initrd "$1/initrd" -drive "file=$1/disk,format=raw,if=virtio,cache=unsafe" \
        -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap "${@:2}" | sed -u 's/\r//'
}

# expect_pages BYTES: in the guest, ends the script if its pages have another size.
expect_pages() {
    local bytes
    bytes=$(getconf PAGESIZE)
    echo "${0##*/}: Linux $(uname -r) on $(uname -m), with pages of $bytes bytes"
    [ "$bytes" = "$1" ] || die "expected pages of $1 bytes"
}
