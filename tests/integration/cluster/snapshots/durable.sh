# A snapshot contains the changes that a mount had queued. It survives a restart, a replaced node, a recovery and a repair.
# needs: root

snapshot_is_intact() {
    keelfs read /old --snapshot s | cmp - old
}

log_is_purged() {
    keelfs status --json | grep '"purged": [1-9]...'
}

# Each snapshot has the last line whose write had returned.
start_writer mnt1/d
for name in 1 2 3 4 5; do
    last=$(tail -n 1 completed)
    keelfs snapshot create "$name"
    grep -x "$last" "mnt1/d/.snapshots/$name/log"
done
stop_writer

# Only a snapshot keeps the file /old.
seq -f 'kept %g' 9999 >old
cp old mnt1
keelfs snapshot create s
rm mnt1/old
unmounted mnt1

# The node restarts after enough entries and bytes for a purge of the log.
mkdir many
seq -f many/%g 6000 | xargs touch
tar -c many | keelfs restore - /many
head -c 140M /dev/zero | keelfs write /filler
keelfs rm /filler
soon log_is_purged
keelfs cluster restart 1
snapshot_is_intact

# A second node replaces the first.
first=$(keelfs status --json | grep -oP '"pid": \K\d+')
keelfs member replace 1 --data second --address "$NODE2" --yes
served second --data second
second=$!
export KEELFS_NODES=$NODE2
soon test ! -e "/proc/$first/exe"
snapshot_is_intact

# A new cluster is recovered from the second node.
kill "$second"
wait "$second"
keelfs recover --data second --yes
served recovered --data second
snapshot_is_intact

# A damaged byte of the file is repaired from a third node.
keelfs join --data third --address "$NODE3"
served third --data third
soon says 'all 2 replicas' keelfs check
grep -Habo 'kept 5000' second/log/*.seg >places
IFS=: read -r segment offset _ <places
printf X | dd of="$segment" bs=1 seek="$offset" conv=notrunc,fsync
refused /.snapshots/s/old keelfs check --data
keelfs check --repair
keelfs check --data
snapshot_is_intact
