# Makes a shell in new namespaces like the terminal of a reader.
# shellcheck shell=bash
exec 2>&1
ip link set lo up
cd || exit
