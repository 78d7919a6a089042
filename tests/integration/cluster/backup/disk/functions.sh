# Functions for the scripts about `backup --data`.
# needs: namespaces

# rescue ARGUMENT…: as on a rescue machine, without a network, and with node 1 on a read-only mount.
rescue() {
    mkdir -p disk
    unshare --net --mount sh -c 'mount -o bind,ro cluster/node-1 disk && exec keelfs backup --data disk "$@"' sh "$@"
}

# flip TEXT: damages the log of node 1 wherever it contains the text.
flip() {
    local file offset
    grep --text --only-matching --byte-offset --with-filename "$1" cluster/node-1/log/* >places
    while IFS=: read -r file offset _; do
        printf '#' | dd of="$file" bs=1 seek="$offset" conv=notrunc status=none
    done <places
}

