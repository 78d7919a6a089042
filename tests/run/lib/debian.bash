# Makes a minimal Debian from nothing. Sourced after needs.bash, by scripts that run as root and have installed debootstrap.
# shellcheck shell=bash

own_release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)

# create_debian DIRECTORY RELEASE [PACKAGE,…]: the directory appears only when it is complete. The log is DIRECTORY.log.
create_debian() {
    local directory=$1 release=$2 contents=${3-} mirror
    # shellcheck disable=SC2016 # a field of apt
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $own_release" 'Component: main' | sed -n 1p)
    [ -n "$mirror" ] || die "the sources of apt name no mirror for $own_release"
    # The namespace takes the mounts of an interrupted debootstrap with it.
    for _ in 1 2; do
        rm -rf --one-file-system "$directory.new"
        if unshare --mount timeout --foreground 30m debootstrap --variant=minbase ${contents:+"--include=$contents"} \
            "$release" "$directory.new" "$mirror" >"$directory.log" 2>&1; then
            mv "$directory.new" "$directory"
            return
        fi
    done
    die "debootstrap has failed: $(tail -n 5 "$directory.log")"
}
