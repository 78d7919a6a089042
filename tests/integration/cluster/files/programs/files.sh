# The basic commands for files work on the mount $A, and the mounts $B and $C show the results at once.
# shellcheck shell=sh

fails() {
    ! "$@"
}

cd "$A" || exit

# Write and append.
mkdir -p d/e/f
echo hello >d/greeting
test "$(cat "$B/d/greeting")" = hello
echo again >>"$B/d/greeting"
printf 'hello\nagain\n' | cmp - "$C/d/greeting"

# Copy a tree with its modes and times, and move it.
cp -a "$SOURCE/fs" src
diff -r "$SOURCE/fs" "$B/src"
mode_and_time=$(stat -c '%a %Y' "$SOURCE/fs/mod.rs")
test "$(stat -c '%a %Y' "$C/src/mod.rs")" = "$mode_and_time"
mv src moved
test ! -e "$B/src"
diff -r "$SOURCE/fs" "$C/moved"

# Make hard and symbolic links.
ln d/greeting d/hard
test "$(stat -c %h "$B/d/greeting")" = 2
inode=$(stat -c %d:%i d/greeting)
test "$(stat -c %d:%i d/hard)" = "$inode"
ln -s greeting d/soft
test "$(readlink "$C/d/soft")" = greeting
cmp "$B/d/soft" "$B/d/hard"

# Search a tree, and remove it.
mkdir tree
touch tree/1 tree/2 tree/3
mkdir tree/4
test "$(find "$B/tree" | wc -l)" = 5
test "$(env -C "$B" find tree -type f | sort | xargs)" = 'tree/1 tree/2 tree/3'
rm -r "$C/tree"
test ! -e "$A/tree"

# Change a mode and a size.
chmod 640 d/greeting
test "$(stat -c %a "$B/d/hard")" = 640
truncate -s 1000000 d/sparse
test "$(stat -c %s "$C/d/sparse")" = 1000000

# This directory exists, and is not empty.
fails rmdir d
fails mkdir d

# List a long directory.
seq -f d/e/%g 300 | xargs touch
ls "$B/d/e" >"$OUTSIDE/listing"
test "$(wc -l <"$OUTSIDE/listing")" = 301
