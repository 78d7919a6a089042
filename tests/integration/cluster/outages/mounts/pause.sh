# A mount with `hard` is cut off for longer than the lifetime of a session. Nobody wants its files, so its programs only pause.
# needs: namespaces sqlite3 python3 pgrep

as_nobody() {
    setpriv --reuid nobody --regid nogroup --clear-groups "$@"
}

mounted_behind_cable hard,write-behind,timeout=2s
mount=$(mount_process away)
chmod 755 .
mkdir away/app away/private bound
echo secret >away/private/file
setfattr -n user.secret -v yes away/private
mount --bind away/private bound
mounts+=("$PWD/bound")
services=(sqlite flock plain unlinked)
for kind in "${services[@]}"; do
    stubborn "$kind"
done
python3 -c 'import fcntl, time; f = open("away/app/held", "w"); fcntl.lockf(f, fcntl.LOCK_EX); open("held", "w"); time.sleep(600)' &
locker=$!
pids+=("$locker")
soon test -e held
stubborn killed-sqlite
killed=$!

cable down
cut=$SECONDS
soon grep -q 'waits for a majority' away.log

# This lookup holds the kernel's lock of the root directory.
cat away/unknown &
seeker=$!

# Callers can be ended, also if their exit releases a lock or writes the pages of SQLite's index.
exits_with 124 timeout 2 cat away/app/plain
kill -TERM "$locker"
kill -KILL "$killed"
soon test ! -e "/proc/$locker/fd/0"
soon test ! -e "/proc/$killed/fd/0"

# `keelfs umount` gives up, although its sync waits for that lock.
(exits_with 5 keelfs umount away && touch given-up) &

# df answers, also for other users and for a bind mount.
as_nobody timeout 60 df away &
listing=$!
timeout 60 df bound
wait "$listing"

# The last known permissions of a mount point grant nothing.
mkdir near
"${IN_NETWORK[@]}" keelfs mount "$KEELFS_NODES" near --background --log near.log -o nosharecache
mounts+=("$PWD/near")
chmod 700 near/private
as_nobody cat bound/file >read.out 2>&1 &
reader=$!
as_nobody ls bound >list.out 2>&1 &
lister=$!
as_nobody getfattr -n user.secret bound >attribute.out 2>&1 &
getter=$!

sleep $((cut + 40 > SECONDS ? cut + 40 - SECONDS : 15))
soon test -e given-up
cable up
exits_with 1 wait "$seeker"
for kind in "${services[@]}"; do
    continues "$kind"
    is stored sort -u "$kind.out"
done
exits_with 1 wait "$reader"
exits_with 2 wait "$lister"
exits_with 1 wait "$getter"
is 3 grep -c 'Permission denied' <(cat read.out list.out attribute.out)
soon grep -q 'continues after' away.log
is 1 sqlite3 away/app/killed-sqlite "select count(*) >= $(wc -l <killed-sqlite.out) from t"
says healthy "${IN_NETWORK[@]}" keelfs status
exits_with 1 flock --nonblock near/app/flock true

# The mount ends although it is cut off again, and its programs wait.
umount bound
cable down
kill -TERM "$mount"
soon test ! -e "/proc/$mount/fd/0"
