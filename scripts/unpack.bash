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
