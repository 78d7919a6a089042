# SQLite in WAL mode takes several locks for each statement. These locks add no entries to the log.
# needs: sqlite3

sqlite3 mnt1/db 'pragma journal_mode=wal; create table t(n)'
seq -f 'insert into t values(%g); select count(*) from t;' 100 >sql

before=$(log_index)
says 100 sqlite3 mnt1/db <sql
note_entries '100 inserts of SQLite' "$before" 399
