# Quotas, versions, locks and expiry are exact, although mnt1 has `write-behind`.
# needs: root mounts

# queue_writes FILE: writes until the mount has borrowed files. The writer runs meanwhile, because an idle mount returns them.
queue_writes() {
    rm -f stop
    (
        set +x
        until [ -e stop ]; do
            echo line >>"$1"
        done
        echo last >>"$1"
    ) &
    WRITER=$!
    pids+=("$WRITER")
    soon says BORROWED keelfs sessions
    stop_writer
}

mounted other "$NODE1"
mkdir mnt1/{limited,d}

# A file ends exactly at the quota.
set_attribute quota 40M mnt1/limited
refused quota dd if=/dev/zero of=mnt1/limited/f bs=64k count=1000
is $((40 << 20)) stat -c %s other/limited/f

# A version covers the queued writes.
queue_writes mnt1/d/a
version=$(attribute version mnt1/d/a)
is "$version" attribute version other/d/a
queue_writes mnt1/d/a
refused version keelfs cas /d/a "$version" /dev/null
setfattr -n keelfs.stage -v $'id 0\nnew' mnt1/d/a
queue_writes mnt1/d/a
setfattr -n keelfs.cas-staged -v "id 3 $(attribute version mnt1/d/a)" mnt1/d/a
is new cat other/d/a

# A swap that has already lost costs no entry.
index=$(log_index)
for _ in {1..20}; do
    refused busy setfattr -n keelfs.cas -v "$version"$'\nlate' other/d/a
done
note_entries '20 lost swaps' "$index" 19

# A lock excludes the other mount until it is released.
queue_writes mnt1/d/b
exits_with 42 flock mnt1/d/b flock --nonblock --conflict-exit-code 42 other/d/b true
flock other/d/b true

# A new file expires.
set_attribute default-ttl '1 own' mnt1/d
queue_writes mnt1/d/c
soon test ! -e mnt1/d/c

# Some options conflict with `write-behind`, and a remount cannot add it.
refused dirsync keelfs mount "$NODE1" mnt1 -o remount,sync
refused 'mount again' keelfs mount "$NODE1" other -o remount,write-behind
refused 'consistency=strict' keelfs mount "$NODE1" other -o write-behind,consistency=local

# The log shows that the mount did queue writes.
unmounted other
keelfs cluster stop
keelfs log cluster/node-1 --json >entries
grep -q '"Changes".*"Append"' entries
