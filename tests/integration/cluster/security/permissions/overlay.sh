# Prints a file three times as an ordinary user, through an overlay whose layer another mount has made private.
# $HERE and $THERE are two mounts. The test provides a mount namespace.
# shellcheck shell=sh

set -eux

# This mount caches the layer before the other mount changes its mode.
mkdir "$THERE/lower" "$THERE/empty" "$HERE/overlay"
echo content >"$THERE/lower/file"
ls -lR "$HERE/lower"
chmod 700 "$THERE/lower"

# Root mounts the overlay, so root's permissions apply to the layer.
mount -t overlay overlay -o "lowerdir=$HERE/empty:$HERE/lower" "$HERE/overlay"
cd "$HERE/overlay"
setpriv --reuid 1002 --regid 1002 --clear-groups cat file file file
