# Functions that unpack Debian's packages instead of installing them, so no installer runs and no server starts. Sourced after needs.bash.
# shellcheck shell=bash
# shellcheck disable=SC2154 # needs.bash sets root, target and may_install

# apt needs an absolute path.
apt_states=$(readlink -m "$target/apt")
packages_to_unpack=()

# apt_for ARCHITECTURE apt-get|apt-cache ARGUMENT…: runs apt with this machine's sources, as on an empty machine of that architecture.
apt_for() {
    local state=$apt_states/$1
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
        dpkg-deb --fsys-tarfile "$name" | tar -x --keep-directory-symlink -C "$directory" || die "cannot unpack $name"
    done
    rm -r "$directory/downloads"
}

# Prints the name and version of each package of this machine.
installed_packages() {
    dpkg-query --show --showformat '${db:Status-Status} ${binary:Package} ${Version}\n' | sed -n 's/^installed //p'
}

# is_unpacked DIRECTORY PACKAGE…: true if have_unpacked has filled the directory for these packages, and the machine still has all
# packages that it had then. Further packages do not matter: other scripts install some while the directory is in use.
is_unpacked() {
    local gone
    grep -qsxF "${*:2}" "$1/requested" || return 1
    gone=$(comm -23 <(sort "$1/installed") <(installed_packages | sort))
    [ -z "$gone" ]
}

# have_unpacked DIRECTORY PACKAGE…: unpacks those of these packages and their dependencies that this machine lacks. It replaces the
# directory, unless the directory is up to date. Needs the network, but not root.
have_unpacked() {
    local directory=$1
    shift
    command -v apt-get >/dev/null || die "missing programs; install the equivalents of these Debian packages: $*"
    if is_unpacked "$directory" "$@"; then
        return
    fi
    [ "$may_install" = yes ] || die "missing packages: $* (without --no-install, they are unpacked in $directory)"
    # This is the lock of install_needed. So no other script installs or unpacks meanwhile, but one may just have done the work.
    {
        flock 9
        is_unpacked "$directory" "$@" || replace_unpacked "$directory" "$@"
    } 9<"$root/scripts"
}

# replace_unpacked DIRECTORY PACKAGE…
replace_unpacked() {
    local directory=$1 own names
    shift
    echo "${0##*/}: unpacking $* in $directory" >&2
    own=$(dpkg --print-architecture)
    update_lists "$own"
    names=$(with_dependencies "$own" -o Dir::State::status=/var/lib/dpkg/status --no-upgrade "$@") || die "cannot find the packages $*"
    rm -rf "$directory"
    mkdir -p "$directory/usr" "$directory/etc"
    # shellcheck disable=SC2086 # the list is words
    [ -z "$names" ] || unpack "$own" "$directory" $names
    # Tests run the programs as other users too, whatever the umask is.
    chmod -R a+rX "$directory/usr"
    installed_packages >"$directory/installed"
    # This file comes last, so that an interrupted run is repeated.
    echo "$*" >"$directory/requested"
}

# need_unpacked PROGRAM PACKAGE: like `need`, for a package whose installation would start a service.
need_unpacked() {
    command -v "$1" >/dev/null || packages_to_unpack+=("$2")
}

# unpack_needed NAME: unpacks the packages of need_unpacked, and sets $unpacked to their directory. It is empty if nothing is missing.
unpack_needed() {
    local names
    unpacked=
    [ ${#packages_to_unpack[@]} -gt 0 ] || return 0
    mapfile -t names < <(printf '%s\n' "${packages_to_unpack[@]}" | LC_ALL=C sort -u)
    unpacked=$(readlink -m "$target/unpacked/$1")
    have_unpacked "$unpacked" "${names[@]}"
    packages_to_unpack=()
}

# overlay_unpacked DIRECTORY: adds the files of have_unpacked to /usr and /etc, which become read-only. That hides the mounts below them.
# Call it only in a new mount namespace.
overlay_unpacked() {
    local name
    for name in usr etc; do
        mount -t overlay -o "lowerdir=$1/$name:/$name" unpacked "/$name" || die "cannot lay $1/$name over /$name"
    done
}
