# shellcheck disable=SC2016,SC2094 # the commands expand their own arguments, and a FIFO is replaced while it is open
# needs: root mounts python3
mkdir mnt1/d
echo old >mnt1/d/file
version=$(attribute version mnt1/d/file)

# fails CODE TEXT ARGUMENT…: the update fails in this way, and leaves the directory as it was.
fails() {
    exits_with "$1" "${UPDATE[@]}" "${@:3}" 2>said
    has_said "$2"
    is_unchanged
}

is_unchanged() {
    is "$version" attribute version mnt1/d/file
    is file ls -A mnt1/d
}

UPDATE=(keelfs update)
for file in mnt1/d/file mnt1/d/new; do
    fails 1 'exit code 7; keelfs has changed nothing' "$file" --create -- sh -c 'echo half; exit 7'
    fails 1 'killed by signal 9' "$file" --create -- sh -c 'echo half; kill -9 $$'
    fails 1 'cannot be started' "$file" --create -- no-such-program
    fails 1 'limited to 64M' "$file" --create -- yes
done
fails 1 'must be a filter' mnt1/d/file --ttl 1h -- true
fails 1 'must be a filter' mnt1/d/file --rename -- true
fails 1 'has not read its input' mnt1/d/file -- md5sum mnt1/d/file
fails 4 'add --create' mnt1/d/new -- cat
fails 4 'its directory does not exist' mnt1/d/missing/new --create -- cat
fails 1 'not a regular file' mnt1/d -- cat
fails 1 'name of a file' mnt1/d/new/ --create -- cat
mkfifo mnt1/fifo
fails 1 'not a regular file' mnt1/fifo -- cat
ln -s d/new mnt1/dangling
fails 1 'link to a missing file' mnt1/dangling --create -- cat

# Neither a local file nor a forbidden one starts the command.
echo old >local
fails 1 'not on a keelfs mount' local -- touch ran
fails 1 'not on a keelfs mount' missing --create -- touch ran
mounted read-only "$NODE1" -o ro
fails 1 'read-only' read-only/d/file -- touch ran
fails 1 'read-only' read-only/d/new --create -- touch ran
chmod 777 .
cp "$(readlink -f bin/keelfs)" bin/for-users
UPDATE=(setpriv --reuid 1000 --regid 1000 --clear-groups bin/for-users update)
fails 1 'permission denied' mnt1/d/file -- touch ran
fails 1 'permission denied' mnt1/d/new --create -- touch ran
UPDATE=(keelfs update)
test ! -e ran -a ! -e missing
is old cat local

# A layer passes the attributes on.
mkdir layer empty
mount -t overlay -o "lowerdir=$PWD/mnt1/d:$PWD/empty" layer layer
exec 8<layer/file
umount --lazy layer
fails 1 'not on a keelfs mount' /dev/fd/8 -- cat
refused 'not on a keelfs mount' keelfs sync /dev/fd/8
exec 8<&-

set_attribute quota 10K mnt1/d
for size in 20000 200000 2000000; do
    fails 1 'quota exceeded' mnt1/d/file --ignore-input -- head -c "$size" /dev/zero
    fails 1 'quota exceeded' mnt1/d/file --rename --ignore-input -- head -c "$size" /dev/zero
    fails 1 'quota exceeded' mnt1/d/new --create --ignore-input -- head -c "$size" /dev/zero
done
set_attribute quota 0 mnt1/d

# A signal ends the command too. A zombie has no command line.
has_ended() { ! grep -qs . "/proc/$1/cmdline"; }
for signal in TERM KILL; do
    rm -f pid
    keelfs update mnt1/d/new --create -- sh -c 'echo half; echo $$ >pid; exec sleep 600' &
    updater=$!
    soon test -s pid
    kill -s "$signal" "$updater"
    exits_with $((128 + $(kill -l "$signal"))) wait "$updater"
    soon has_ended "$(cat pid)"
    is_unchanged
done

# A rival that always wins.
exits_with 3 keelfs update mnt1/d/file --timeout 0 --ignore-input -- sh -c 'echo mine; echo theirs >>mnt1/d/file'
is 'old theirs' on_one_line cat mnt1/d/file

# A command that only reads the file by its name is repeated after a conflict.
mkfifo pause
{ echo rival >mnt1/d/file; rm pause; touch pause; } 8>pause &
keelfs update mnt1/d/file --ignore-input -- sh -c 'cat "$0" pause | cat' mnt1/d/file
is rival cat mnt1/d/file

# Other programs have used up the memory for parts. Each id counts as 64 KiB.
crowd='import os; [os.setxattr("mnt1/d/file", "keelfs.stage", b"%d 0\n" % id) for id in range(4000)]; print("x" * 60_000_000)'
exits_with 1 keelfs update mnt1/d/file --timeout 0 --ignore-input -- python3 -c "$crowd" 2>said
has_said "the mount's memory"
