# `keelfs join` accepts the address of another machine, but no address at which no node can listen.
# needs: namespaces

# This function runs in a network namespace that has no route to any of these addresses.
try_addresses() {
    ip link set lo up
    unset KEELFS_NODES
    keelfs cluster start --dir own --nodes 1 --no-mount

    says 'Move the data directory' keelfs join --dir own --data far --address 192.0.2.7
    test -e far/identity.toml

    refused 'cannot look up' keelfs join --dir own --data wrong --address nobody.invalid
    refused 'no node can listen' keelfs join --dir own --data wrong --address 224.0.0.1
    test ! -e wrong
}

export -f try_addresses says refused has_said
unshare --net --pid --fork --kill-child --mount-proc bash -euxc try_addresses
