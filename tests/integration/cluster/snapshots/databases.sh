# A restore does not replace the files of a running database, and its advice leads to the restored rows.
# needs: root mounts sqlite3

mounted behind "$NODE1" -o write-behind
mkdir -p mnt1/app/{sql,pg/base,level,redis} mnt1/www
sqlite3 mnt1/app/sql/db 'create table rows as select * from generate_series(1, 100)'
touch mnt1/app/{pg/{PG_VERSION,pg_hba.conf,base/1},level/{CURRENT,LOCK},redis/dump.rdb} mnt1/www/lock
echo 1234 >mnt1/app/pg/postmaster.pid
keelfs snapshot create s
keelfs backup /app --to full.tar

# The pid file is all that shows an idle PostgreSQL. A part of its directory is protected too, except for the settings.
echo new >mnt1/app/pg/base/1
for restore in 'restore full.tar /app' 'snapshot restore s /'{,app/pg,app/pg/base,app/pg/base/1}; do
    # shellcheck disable=SC2086 # several words
    refused 'as /app/pg/postmaster.pid shows' keelfs $restore --replace
done
keelfs snapshot restore s /app/pg/pg_hba.conf --replace
says 'would be refused' keelfs snapshot restore s /app --replace --dry-run
is new cat mnt1/app/pg/base/1

# After a crash, --force helps.
says 'restore it again' keelfs snapshot restore s /app/pg --replace --force
is '' cat mnt1/app/pg/base/1

# A restored pid file does not show whether the database runs. Redis leaves no sign at all.
keelfs restore full.tar /app --replace --force
refused '/app/pg looks like a database' keelfs restore full.tar /app --replace </dev/null
has_said '/app/redis looks like a database'
rm mnt1/app/{pg/postmaster.pid,redis/dump.rdb}

# SQLite stays connected after a wrong deletion.
for mount in mnt1 behind; do
    rm -f statements deleted
    mkfifo statements
    sqlite3 -vfs unix-excl "$mount/app/sql/db" <statements &
    database=$!
    exec 3>statements
    printf '%s\n' 'pragma journal_mode = wal; delete from rows;' '.shell touch deleted' >&3
    soon test -e deleted
    refused 'locked the database file /app/sql/db' keelfs restore full.tar /app --replace
    refused 'Stop the database' keelfs snapshot restore s /app/sql --replace
    exec 3>&-
    wait "$database"
    keelfs snapshot restore s /app/sql --replace
    is 100 sqlite3 "$mount/app/sql/db" 'select count(*) from rows'
done

# A database starts during the upload, or another program takes a lock.
mkfifo archive
touch mnt1/app/lock
for case in 'level/LOCK:a database was started' 'lock:has locked a file there'; do
    refused "${case#*:} during the restore" keelfs restore archive /app --replace &
    restore=$!
    exec 4>archive
    head -c 4096 full.tar >&4
    soon compgen -G 'mnt1/app/.keelfs-restore-*'
    exec 3<"mnt1/app/${case%:*}"
    flock 3
    tail -c +4097 full.tar >&4
    exec 4>&-
    wait "$restore"
    is 'level lock pg redis sql' on_one_line ls -A mnt1/app
    exec 3<&-
done

# Programs may read and lock what a rollback leaves as it is.
exec 3<mnt1/www/lock
flock 3
touch mnt1/www/new
keelfs snapshot restore s /www --replace </dev/null
test ! -e mnt1/www/new
keelfs snapshot restore s /www/lock --replace </dev/null
exits_with 1 flock --nonblock mnt1/www/lock true
exec 3<&-

# A writer may have changes that the cluster has not seen yet, as in a mapping.
exec 3<>mnt1/www/lock
for path in /www /www/lock; do
    refused 'files open' keelfs snapshot restore s $path --replace </dev/null
done
exec 3<&-

# The file of `keelfs lock` is always replaced, which only the nodes know.
refused 'hold locks' keelfs lock /www/lock -- keelfs snapshot restore s /www --replace </dev/null
is lock ls -A mnt1/www

# A lock on a changed file causes a question. Without a terminal, the answer is no.
exec 3>>mnt1/www/lock
flock 3
echo changed >&3
touch mnt1/www/new
echo n | refused 'Replace /www anyway?' script -qec 'keelfs snapshot restore s /www --replace' /dev/null
echo y | refused 'hold locks' keelfs snapshot restore s /www --replace
has_said 'add --force'
test -e mnt1/www/new
echo y | says 'is restored' script -qec 'keelfs snapshot restore s /www --replace' /dev/null
test ! -e mnt1/www/new
exec 3<&-

# So does an open file, but only in the target, and no open directory.
exec 3<mnt1/app/level/LOCK 4<mnt1/www
says 'is restored' script -qec 'keelfs snapshot restore s /www --replace' /dev/null </dev/null
exec 4<&-
exec 3>>mnt1/www/log
echo n | refused 'have files open in the target' script -qec 'keelfs snapshot restore s /www --replace' /dev/null
test -e mnt1/www/log
exec 3<&-
