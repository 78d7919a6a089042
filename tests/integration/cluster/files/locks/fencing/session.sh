# A mount is paused for longer than its session lasts. The programs that held locks there change nothing afterwards.
# needs: mounts sqlite3 python3

if [ "$HAS_SHARED_MAPPINGS" = yes ]; then
    all_changes='write unlink store'
else
    all_changes='write unlink'
fi

program=$SOURCES/files/locks/fencing/program.py
mkdir away
keelfs mount "$NODE1" away 2>away.log &
mount=$!
mounts+=("$PWD/away")
soon mountpoint -q away

# Four programs hold locks in different ways. The bystander holds none.
python3 "$program" away fcntl fcntl >fcntl.out &
python3 "$program" away daemon daemon >daemon.out
flock --close away/command.lock python3 "$program" away command none >command.out &
(
    flock 9
    python3 "$program" away shell none >shell.out
    # Keeps the subshell from replacing itself with Python.
    true
) 9>away/shell.lock &
python3 "$program" away bystander none >bystander.out &
for name in fcntl daemon command shell bystander; do
    soon test -e "$name.ready"
done

# Two SQLite shells read from descriptors 3 and 4. The first is in the middle of a transaction.
mkfifo first second
sqlite3 away/db <first >first.out 2>&1 &
first=$!
sqlite3 <second >second.out 2>&1 &
second=$!
pids+=("$first" "$second")
exec 3>first 4>second
echo "pragma journal_mode=wal; create table t(x); begin; insert into t values(0); select 'begun';" >&3
soon grep -q begun first.out

# take_over: waits until the locks of the paused mount have ended, and commits ten rows through another mount.
take_over() {
    timeout 100 flock mnt1/command.lock true || return
    echo .open mnt1/db >&4
    seq -f 'insert into t values(%g);' 10 >&4
    echo "select 'committed';" >&4
    soon grep -q committed second.out
}

# The other threads go on until one thread has handled the signal.
has_stopped() {
    no_match '^State:.[^T]' "/proc/$mount"/task/*/status
}

# The programs try their changes during the pause. The mount must continue even if the take-over fails.
kill -STOP "$mount"
soon has_stopped
touch go
take_over || true
echo 'commit;' >&3
exec 3>&-
kill -CONT "$mount"

# Each program prints which changes succeeded. A program that has closed its lock file may write to newly opened files.
for name in fcntl daemon command shell bystander; do
    soon grep -q end "$name.out"
done
is "$all_changes end" xargs <bystander.out
is 'anew end' xargs <fcntl.out
for name in daemon command shell; do
    is end xargs <"$name.out"
    is '' cat "mnt1/$name.data"
done

# The late commit has failed, and the ten rows are intact.
if wait "$first"; then
    exit 1
fi
is 55 sqlite3 mnt1/db 'select sum(x) from t'

# New programs can use the mount again.
kill -KILL "$second"
soon is 55 sqlite3 away/db 'select sum(x) from t'
flock away/command.lock touch away/restarted
