# The tree that files.sh has left stays the same when tar and cp copy it from mount to mount.
# shellcheck shell=sh

cd "$A" || exit
tar -C moved -cf all.tar .
mkdir out
tar -C "$B/out" -xf "$B/all.tar"
diff -r "$SOURCE/fs" "$C/out"
cp -a --preserve=all "$C/out" copy
diff -r out copy
rm -r "$B/moved" "$B/out"
