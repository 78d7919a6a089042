# An SQLite database stays valid while three mounts use it in turn.
# shellcheck shell=sh

sqlite3 "$A/db" 'create table t (n integer primary key, text text)'
seq -f 'begin; insert into t values (%g, hex(randomblob(50))); commit;' 200 | sqlite3 -bail "$A/db"
test "$(sqlite3 "$B/db" 'pragma integrity_check')" = ok
test "$(sqlite3 "$C/db" 'select count(*), sum(n) from t')" = '200|20100'

# The first mount sees a change by another mount.
sqlite3 "$B/db" 'delete from t where n > 100'
test "$(sqlite3 "$A/db" 'select count(*) from t')" = 100
