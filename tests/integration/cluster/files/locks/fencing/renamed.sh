# A lock can be released after its file was renamed or removed. Names that end in -shm matter, because their locks are special.
# needs: mounts python3

mounted other "$NODE1"
timeout 100 python3 "$SOURCES/files/locks/fencing/renamed.py"
