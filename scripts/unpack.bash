# Functions that unpack Debian's packages instead of installing them, so no installer runs and no server starts. Sourced after needs.bash.
# shellcheck shell=bash
# shellcheck disable=SC2154 # needs.bash sets target and may_install

# apt_for ARCHITECTURE apt-get|apt-cache ARGUMENT…: runs apt with this machine's sources, as on an empty machine of that architecture.
apt_for() {
    local state=$target/apt/$1
    mkdir -p "$state/lists/partial"
    # The user of apt's sandbox may not reach the target directory.
    "$2" -o "APT::Architecture=$1" -o "APT::Architectures=$1" -o "Dir::State=$state" -o Dir::State::status=/dev/null \
        -o "Dir::Cache=$state" -o Debug::NoLocking=yes -o "APT::Sandbox::User=$(id -un)" "${@:3}"
}

# update_lists ARCHITECTURE
update_lists() {
    apt_for "$1" apt-get update -qq >&2 || die "cannot get the list of Debian's packages for $1"
}

# with_dependencies ARCHITECTURE PACKAGE…: prints the names of these packages, and of all that they need.
with_dependencies() {
    apt_for "$1" apt-get install --simulate --no-install-recommends "${@:2}" | awk '$1 == "Inst" { print $2 }'
}

# unpack ARCHITECTURE DIRECTORY PACKAGE…: puts the files of these packages into the directory. Those of /bin and /lib go to usr.
unpack() {
    local directory=$2 name
    rm -rf "$directory/downloads"
    mkdir -p "$directory/downloads"
    for name in bin sbin lib; do
        mkdir -p "$directory/usr/$name"
        ln -sfT "usr/$name" "$directory/$name"
    done
    (cd "$directory/downloads" && apt_for "$1" apt-get download -qq "${@:3}" >&2) || die "cannot download for $1: ${*:3}"
    for name in "$directory"/downloads/*.deb; do
        dpkg-deb --fsys-tarfile "$name" | tar -x --keep-directory-symlink -C "$directory"
    done
    rm -r "$directory/downloads"
}

# have_unpacked DIRECTORY PACKAGE…: unpacks those of these packages and their dependencies that this machine lacks. It replaces the
# directory, unless an earlier call has filled it for the same packages and the same installed ones. Needs the network, but not root.
have_unpacked() {
    local directory=$1 installed=/var/lib/dpkg/status own stamp names
    shift
    command -v apt-get >/dev/null || die "needs Debian or Ubuntu to unpack these packages: $*"
    stamp="$* $(cksum <$installed)"
    [ "$(cat "$directory/stamp" 2>/dev/null)" != "$stamp" ] || return 0
    [ "$may_install" = yes ] || die "missing packages: $* (without --no-install, they are unpacked in $directory)"
    echo "${0##*/}: unpacking $* in $directory" >&2
    own=$(dpkg --print-architecture)
    update_lists "$own"
    names=$(with_dependencies "$own" -o Dir::State::status=$installed --no-upgrade "$@") || die "cannot find the packages $*"
    rm -rf "$directory"
    mkdir -p "$directory/usr" "$directory/etc"
    # shellcheck disable=SC2086 # the list is words
    [ -z "$names" ] || unpack "$own" "$directory" $names
    echo "$stamp" >"$directory/stamp"
}

# overlay_unpacked DIRECTORY: adds the files of have_unpacked to /usr and /etc, which become read-only. That hides the mounts below them.
# Call it only in a new mount namespace.
overlay_unpacked() {
    local name
    for name in usr etc; do
        mount -t overlay -o "lowerdir=$1/$name:/$name" unpacked "/$name" || die "cannot lay $1/$name over /$name"
    done
}
