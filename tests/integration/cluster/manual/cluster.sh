# As after `keelfs setup`, the tree is at /srv/shared, and commands find the cluster.
# shellcheck shell=bash
mount -t tmpfs tmpfs /srv || exit
# Before Linux 6.6, this warns that a mount point on tmpfs cannot be closed. The warning must not count as output of an example.
keelfs cluster start --nodes 3 --mount 1=/srv/shared &>/srv/start.log || cat /srv/start.log
export KEELFS_NODES=127.0.0.1:7701
