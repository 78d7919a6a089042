# Several programs use a SQLite database in WAL mode, which moves between mounts.
# needs: mounts python3 sqlite3

mounted plain "$NODE1" -o snapshots=root
mounted other "$NODE1" -o write-behind,pages,snapshots=root
python3 "$SOURCES/files/locks/wal.py"
