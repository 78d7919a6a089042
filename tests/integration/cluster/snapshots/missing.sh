# `snapshot restore --missing` damages nothing that exists, and says what it does.
# needs: root sqlite3

journals=(db-wal db-shm pg/pg_wal/0001 level/000003.log)

# with_journal DATABASE SQL: runs the statements, and is killed, so that the journal stays.
with_journal() {
    exits_with 137 sqlite3 "$1" 'pragma journal_mode = wal' "$2" ".shell kill -KILL \$PPID"
    test -s "$1-wal"
}

insert() {
    echo "insert into rows select randomblob(100) from generate_series(1, $1)"
}

mkdir -p mnt1/app/{photos,pg/pg_wal,level}
with_journal mnt1/app/db "create table rows(data); $(insert 100)"
touch mnt1/app/{photos/{cat,dog},pg/{PG_VERSION,pg_wal/0001},level/{CURRENT,000003.log},notes-journal}
keelfs snapshot create s

# The databases go on, and delete their journals. Then somebody deletes other files.
sqlite3 mnt1/app/db "$(insert 900)"
rm mnt1/app/{pg/pg_wal/0001,level/000003.log}
rm -r mnt1/app/{photos,notes-journal}

# A journal does not come back beside its database, neither alone nor with its directory.
refused 'journal of the database /app/db' keelfs snapshot restore s /app/db-wal
says 'is left out' keelfs snapshot restore s /app/db-wal --missing
for journal in pg/pg_wal pg/pg_wal/0001 level/000003.log; do
    refused 'journal of the database' keelfs snapshot restore s "/app/$journal" --replace
done
says 'also has the journal /app/db-wal' keelfs snapshot restore s /app/db --to /alone
keelfs snapshot restore s /app --missing >printed 2>said
is 'appear /app/notes-journal appear /app/photos appear /app/photos/cat appear /app/photos/dog' on_one_line grep ^appear printed
for journal in "${journals[@]}"; do
    has_said "/app/$journal is left out"
    test ! -e "mnt1/app/$journal"
done
has_said 'old and new files are mixed'
is 1000 sqlite3 mnt1/app/db 'select count(*) from rows'

# Nor does an old database come back beside a newer journal.
with_journal mnt1/app/db "$(insert 1)"
refused 'newer journal' keelfs snapshot restore s /app/db --replace
rm mnt1/app/db
says '/app/db is left out' keelfs snapshot restore s /app --missing
test ! -e mnt1/app/db

# A database that was deleted whole comes back whole.
rm -r mnt1/app/{db-*,pg}
keelfs snapshot restore s /app --missing
test -e mnt1/app/pg/pg_wal/0001
is 100 sqlite3 mnt1/app/db 'select count(*) from rows'

# A database also still exists if only a hard link of it is left.
mkdir mnt1/linked
with_journal mnt1/linked/db "create table rows(data); $(insert 1)"
ln mnt1/linked/db mnt1/survivor
keelfs snapshot create one-row
sqlite3 mnt1/linked/db "$(insert 999)"
rm -r mnt1/linked
says '/linked/db-wal is left out' keelfs snapshot restore one-row /linked --missing
is 1000 sqlite3 mnt1/linked/db 'select count(*) from rows'

# Hard links stay one file: those that were all deleted, and those of which one is left, even elsewhere.
mkdir -p mnt1/links/{a,b} mnt1/outside
for file in gone half far; do
    echo "$file" >"mnt1/links/a/$file"
done
ln mnt1/links/a/{gone,half} mnt1/links/b
ln mnt1/links/a/far mnt1/outside
keelfs snapshot create linked
rm -r mnt1/links/{a,b/gone}
says ': 5' keelfs snapshot restore linked /links --missing
no_match mixed said
test mnt1/links/a/gone -ef mnt1/links/b/gone
test mnt1/links/a/half -ef mnt1/links/b/half
test mnt1/links/a/far -ef mnt1/outside/far
keelfs check
