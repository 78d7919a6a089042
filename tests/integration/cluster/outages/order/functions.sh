# shellcheck shell=bash
# A machine with the package, and the state of the mocks in `bin`.
export MOCKS=$PWD/mocks
PATH=$PWD/order/bin:$PATH
mkdir -p "$MOCKS"/{units,jobs,containers}
touch "$MOCKS"/{orders,questions}

# This namespace has copies of the mounts of other tests, and `doctor` would report the dead ones.
while read -r point; do
    umount --no-canonicalize --internal-only --lazy "$point" || true
done < <(findmnt --noheadings --list --output TARGET --types fuse.keelfs)

dpkg -i "$MACHINES/keelfs.deb"

# set_up FLAG…
set_up() {
    keelfs setup "$@"
    mkdir /srv/shared/app
}

# unit NAME STATE [PROPERTY…]
unit() {
    printf '%s\n' "Id=$1" LoadState=loaded "ActiveState=$2" "${@:3}" >"$MOCKS/units/$1"
}

# container NAME SOURCE POLICY [ERROR]: it has exited.
container() {
    mkdir "$MOCKS/containers/$1"
    echo "$2" >"$MOCKS/containers/$1/source"
    echo "$3" >"$MOCKS/containers/$1/policy"
    echo "${4-}" >"$MOCKS/containers/$1/error"
}

runs() {
    [ -e "$MOCKS/containers/$1/pid" ]
}

mount_process() {
    pgrep --full '^[^ ]*keelfs mount '
}

unit docker.service active
