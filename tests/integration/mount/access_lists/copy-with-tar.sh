# Copies the file `report` with its access list from the directory $1 to the directory $2.

set -o pipefail
tar --acls --numeric-owner -C "$1" -cf - report | tar --acls --numeric-owner -C "$2" -xpf -
