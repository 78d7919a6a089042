# Small reads fill the cache, and some of them stay in use. A large file evicts the others, but fits into none of their gaps in the heap.
# Small files have the same effect, but take longer to create.
# needs: mounts python3

mkdir reader
mounts+=("$PWD/reader")
keelfs mount "$NODE1" reader -o memory=256M 2>reader.log &
reader=$!
soon mountpoint -q reader
truncate -s 4G reader/scattered
truncate -s 400M reader/large
python3 "$SOURCES/load/mount_memory.py"

used_kib=$(awk '$1 == "VmRSS:" { print $2 }' "/proc/$reader/status")
[ "$used_kib" -le $(((256 * 5 / 4 + 128) * 1024)) ]
# Otherwise the kernel would fill the gaps in the heap again within minutes.
grep -q '^THP_enabled:\s*0$' "/proc/$reader/status"
