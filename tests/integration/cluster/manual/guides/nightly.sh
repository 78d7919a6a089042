# docs/nightly.md. The timer itself runs in tests/machines/nightly.
# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here

backups=/mnt/nas/keelfs

connect_nas() {
    ssh "$1" mount --bind "$PWD/nas" /mnt/nas
}

# night MACHINE: a file changes, and the machine makes a backup.
night() {
    nights=$((${nights-0} + 1))
    ssh "$1" "echo $nights >/srv/shared/night"
    says 'saved and verified' ssh "$1" keelfs nightly run
}

# has_archives TEXT: their numbers and kinds.
has_archives() {
    is "$1" on_one_line sed -nE 's/^0*([0-9]+)-.*-(full|changes).tar.zst$/\1-\2/p' <(ls nas/keelfs)
}

# doctor_finds PATTERN: its other findings depend on the real machine.
doctor_finds() {
    ssh keel1 keelfs doctor >said || true
    grep -E "^([0-9]+\. )?backup:? +$1" said
}

nodes 3
mkdir -p nas/keelfs
for machine in keel1 keel2 keel3; do
    ssh "$machine" 'mount -t tmpfs tmpfs /mnt && mkdir /mnt/nas'
    echo 'nas:/backups /mnt/nas nfs _netdev 0 0' >>"$machine/etc/fstab"
done
ssh keel1 keelfs snapshot schedule hourly --every 1h --keep 24

# --- turning it on

doctor_finds 'good .*makes no nightly backup'
refused 'is off' ssh keel1 keelfs nightly run
refused '/mnt/nas is not mounted' ssh keel1 keelfs nightly on /mnt/nas
refused 'data directory' ssh keel1 keelfs nightly on /var/lib/keelfs
refused 'it is in keelfs' ssh keel1 keelfs nightly on /srv/shared
for machine in keel1 keel2 keel3; do
    connect_nas "$machine"
done
run_example 1
doctor_finds 'good .*no backup yet'

# The machines make one backup together.
for machine in keel1 keel2 keel3; do
    ssh "$machine" keelfs nightly run --if-due >"$machine.said" &
    pids+=($!)
done
for pid in "${pids[@]}"; do
    wait "$pid"
done
cat keel?.said | is 2 grep -c 'no backup is due'
has_archives 1-full
run_example 2
has_archives '1-full 2-changes'
doctor_finds 'good .*the newest backup'

# --- old backups

rm nas/keelfs/*.zst
for machine in keel1 keel2; do
    ssh "$machine" keelfs nightly on $backups --keep 2 --increments 1 --every 1s
done
touch nas/keelfs/unrelated
for _ in 1 2 3 4; do
    night keel1
done
has_archives '1-full 2-changes 3-full 4-changes'
ssh keel1 'head -c 512000 /dev/urandom >/srv/shared/medium'
night keel1
has_archives '3-full 4-changes 5-full'
test -e nas/keelfs/unrelated
soon doctor_finds '.*overdue'

# A directory that is not mounted, or full, costs no backup.
ssh keel1 umount /mnt/nas
ssh keel1 mkdir $backups
refused 'not mounted' ssh keel1 keelfs nightly run
is '' ssh keel1 ls $backups
doctor_finds '.*has failed'
ssh keel1 "mount -t tmpfs -o size=1M tmpfs /mnt/nas && cp -a $PWD/nas/keelfs /mnt/nas"
ssh keel1 'keelfs snapshot create manual && head -c 2097152 /dev/urandom >/srv/shared/medium'
refused 'no space left' ssh keel1 keelfs nightly run
no_match snapshot said
doctor_finds '.*no space left'
ssh keel1 diff -r "$PWD/nas" /mnt/nas
ssh keel1 'rm /srv/shared/medium && umount /mnt/nas'
connect_nas keel1

# Nothing is deleted for the sake of a chain whose full backup has lost its end.
damaged=$(echo nas/keelfs/000005-*)
cp "$damaged" intact
head -c -10 intact >"$damaged"
exits_with 75 ssh keel1 keelfs verify $backups
ssh keel1 keelfs nightly on $backups --keep 1 --increments 1 --every 1s
refused 'no old backup is deleted' ssh keel1 keelfs nightly run
has_archives '3-full 4-changes 5-full 6-changes'
cp intact "$damaged"

# --- a dead machine, and a new cluster

ssh keel1 'systemctl stop keelfs && keelfs umount --lazy /srv/shared'
soon says 'saved and verified' ssh keel2 keelfs nightly run
night keel2
for machine in keel2 keel3; do
    ssh "$machine" 'systemctl stop keelfs && keelfs umount --lazy /srv/shared'
done
rm -r keel?/lib/keelfs keel?/etc/keelfs/keys keel1/etc/keelfs/authority
nodes 3

# The backups of the empty cluster must not push out those of the lost one.
refused 'another cluster' ssh keel1 keelfs nightly run
run_example 3 >printed
is "$nights" ssh keel1 cat /srv/shared/night
grep -E '^hourly +1h +24' printed
run_example 4
ssh keel1 keelfs nightly run

ssh keel1 keelfs nightly off
refused 'is off' ssh keel1 keelfs nightly run
