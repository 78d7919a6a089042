# All three mounts show the same tree.
# shellcheck shell=sh

diff -r --no-dereference "$A" "$B"
diff -r --no-dereference "$A" "$C"
