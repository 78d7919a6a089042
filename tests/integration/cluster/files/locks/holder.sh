# Holds a lock on the file $1 until the process is killed. flock takes the lock, and sleep inherits the descriptor.
# shellcheck shell=sh

set -e
exec 9<>"$1"
flock -x 9
echo held
exec sleep 1000
