# A file of 64 MiB is the same on all mounts.
# shellcheck shell=sh

dd if=/dev/urandom of="$OUTSIDE/random" bs=1M count=64 status=none
dd if="$OUTSIDE/random" of="$A/random" bs=1M status=none conv=fsync
cmp "$OUTSIDE/random" "$B/random"
cmp "$OUTSIDE/random" "$C/random"

# Overwriting three blocks has the same result as on a local disk.
cp "$OUTSIDE/random" "$OUTSIDE/expected"
for copy in "$OUTSIDE/expected" "$B/random"; do
    dd if="$OUTSIDE/random" of="$copy" bs=4k seek=5 skip=700 count=3 conv=notrunc status=none
done
cmp "$OUTSIDE/expected" "$C/random"
rm "$A/random"
