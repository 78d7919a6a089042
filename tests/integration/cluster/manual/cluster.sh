# As after `keelfs setup`, the tree is at /srv/shared, and commands find the cluster.
# shellcheck shell=bash
mount -t tmpfs tmpfs /srv || exit
keelfs cluster start --nodes 3 --mount 1=/srv/shared >/dev/null
export KEELFS_NODES=127.0.0.1:7701
