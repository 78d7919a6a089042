# shellcheck shell=bash disable=SC2154
# A mount is paused for longer than its session, while its programs hold locks in several ways.
mkdir away
keelfs mount "$at1" away 2>away.log &
mount=$!
mounts+=("$PWD/away")
soon mountpoint -q away

python3 program.py away fcntl fcntl >fcntl.out &
python3 program.py away daemon daemon >daemon.out
flock --close away/command.lock python3 program.py away command none >command.out &
(
    flock 9
    python3 program.py away shell none >shell.out
    true
) 9>away/shell.lock &
python3 program.py away bystander none >bystander.out &
for name in fcntl daemon command shell bystander; do
    soon test -e $name.ready
done

mkfifo first second
sqlite3 away/db <first >first.out 2>&1 &
first=$!
sqlite3 <second >second.out 2>&1 &
second=$!
pids+=("$first" "$second")
exec 3>first 4>second
echo "pragma journal_mode=wal; create table t(x); begin; insert into t values(0); select 'begun';" >&3
soon grep -q begun first.out

# The mount must continue also if the take-over fails.
take_over() {
    timeout 100 flock mnt1/command.lock true || return
    echo .open mnt1/db >&4
    seq -f 'insert into t values(%g);' 10 >&4
    echo "select 'committed';" >&4
    soon grep -q committed second.out
}
kill -STOP $mount
touch go
take_over || true
echo 'commit;' >&3
exec 3>&-
kill -CONT $mount

for name in fcntl daemon command shell bystander; do
    soon grep -q end $name.out
done
is 'write unlink store end' xargs <bystander.out
is 'anew end' xargs <fcntl.out
for name in daemon command shell; do
    is end xargs <$name.out
    is '' cat mnt1/$name.data
done

refused_commit=0
wait $first || refused_commit=$?
[ $refused_commit != 0 ]
is 55 sqlite3 mnt1/db 'select sum(x) from t'
kill -KILL $second
soon is 55 sqlite3 away/db 'select sum(x) from t'
flock away/command.lock touch away/restarted
