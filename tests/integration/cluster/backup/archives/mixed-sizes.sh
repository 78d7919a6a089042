# A backup of many small files with large files between them ends in time, and is complete.
# needs: python3

mkdir source
python3 "$SOURCES/backup/archives/mixed_sizes.py"
tar -c -C source . | keelfs restore - /tree

# The timing of the reads differs from run to run.
for _ in 1 2 3; do
    keelfs backup /tree --timeout 20 --to saved.tar
done
mkdir saved
tar -xf saved.tar -C saved
diff -r source saved
