# docs/nightly.md. The timer itself runs in tests/machines/stories/nightly.
# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here

backups=/mnt/nas/keelfs

connect_nas() {
    ssh "$1" mount /mnt/nas
}

# status_says MACHINE PATTERN
status_says() {
    ssh "$1" keelfs status >said 2>&1
    grep -E "$2" said
}

status_is_silent() {
    ssh "$1" keelfs status >said 2>&1 || return
    no_match nightly said
}

# while_stopped COMMAND: each machine runs the command while no node runs.
while_stopped() {
    local starts=()
    for machine in keel1 keel2 keel3; do
        ssh "$machine" "systemctl stop keelfs && keelfs umount --lazy /srv/shared && $1"
    done
    for machine in keel1 keel2 keel3; do
        ssh "$machine" systemctl start keelfs &
        starts+=($!)
    done
    wait "${starts[@]}"
    for machine in keel1 keel2 keel3; do
        soon ssh "$machine" mountpoint /srv/shared
    done
}

# Only the end of the archive is lost.
damage() {
    truncate -s -10 nas/keelfs/00000"$1"-*
}

# Archive N gets the name of day N, up to 9.
spread_over_days() {
    local archive name
    for archive in nas/keelfs/*.zst; do
        name=${archive##*/}
        mv "$archive" "nas/keelfs/${name:0:6}-2020-01-${name:4:2}T030000Z-${name##*-}"
    done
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
    echo "$PWD/nas /mnt/nas none bind,nofail 0 0" >>"$machine/etc/fstab"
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

# Restores leave the records of the backups alone, so the chain goes on.
ssh keel1 keelfs snapshot create early
night keel2
says ' 0 would change' ssh keel1 keelfs restore $backups / --replace --dry-run
ssh keel1 keelfs restore $backups / --replace
ssh keel1 keelfs snapshot restore early / --replace
night keel1
says 'saved and verified' ssh keel1 keelfs nightly run --full
has_archives '1-full 2-changes 3-changes 4-changes 5-full'
# rsync -X deletes the listed attributes that its source lacks.
is '' ssh keel1 getfattr --absolute-names -m trusted /srv/shared
if zstd -dc nas/keelfs/*-full.tar.zst | grep -a trusted.keelfs; then
    exit 1
fi

# --- chains that must not be continued

damage 5
exits_with 75 ssh keel1 keelfs verify $backups
says 'a new chain' ssh keel1 keelfs nightly run
night keel1
rm nas/keelfs/000006-*
doctor_finds '.*lacks an archive'
says 'a new chain' ssh keel1 keelfs nightly run
doctor_finds 'good'

# Short chains do not push out the history.
ssh keel1 keelfs nightly on $backups --keep 2
ssh keel1 keelfs nightly run --full
has_archives '1-full 2-changes 3-changes 4-changes 5-full 7-changes 8-full 9-full'
spread_over_days
says 'the oldest 6 of the 8 archives' ssh keel1 keelfs nightly on $backups --keep 2 --increments 0

# A reinstalled machine takes omitted flags from the directory. Without an intact plan there, it does not guess.
ssh keel1 keelfs nightly on $backups --keep 52
rm keel2/etc/keelfs/nightly.toml
ssh keel2 keelfs nightly on $backups
is 'keep = 52 increments = 0' on_one_line grep -E '^(keep|increments)' keel2/etc/keelfs/nightly.toml
echo nonsense >nas/keelfs/keelfs-plan.toml
refused 'it is damaged' ssh keel1 keelfs nightly run
refused 'it is damaged' ssh keel1 keelfs nightly on $backups
rm nas/keelfs/keelfs-plan.toml keel2/etc/keelfs/nightly.toml
refused 'give --keep' ssh keel2 keelfs nightly on $backups

# A run gives such a directory the plan of its machine. That plan then holds for a machine that has had another one.
ssh keel2 keelfs nightly on $backups --keep 1 --increments 0
rm nas/keelfs/keelfs-plan.toml
ssh keel1 keelfs nightly run
# A run that makes no backup stores no plan.
mv nas/keelfs/keelfs-plan.toml nas
says 'no backup is due' ssh keel2 keelfs nightly run --if-due
test ! -e nas/keelfs/keelfs-plan.toml
mv nas/keelfs-plan.toml nas/keelfs
ssh keel2 keelfs nightly run
has_archives '1-full 2-changes 3-changes 4-changes 5-full 7-changes 8-full 9-full 10-full 11-full'
rm nas/keelfs/00001[01]-*

# The damaged chain does not push out the intact one before it.
ssh keel1 keelfs nightly on $backups --keep 4 --increments 0
says 'does not count' ssh keel1 keelfs nightly run --full
ssh keel1 keelfs verify "$backups/000001-*"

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
spread_over_days
night keel1
has_archives '3-full 4-changes 5-full'
test -e nas/keelfs/unrelated
soon doctor_finds '.*overdue'

# Every machine knows, and the advice ends the warning.
soon status_says keel3 'on keel2, no nightly backup was reported in time'
grep 'needs attention' said
ssh keel3 keelfs nightly off --machine keel2
refused 'knows no nightly backup of keel2' ssh keel3 keelfs nightly off --machine keel2
ssh keel1 keelfs nightly on $backups --every 1d
soon status_is_silent keel3

# A directory that is not mounted, or full, costs no backup.
ssh keel1 umount /mnt/nas
ssh keel1 mkdir $backups
mv nas nas-is-down
refused 'not mounted' ssh keel1 keelfs nightly run
is '' ssh keel1 ls $backups
doctor_finds '.*has failed'
soon status_says keel2 'on keel1, the last nightly backup has failed'
mv nas-is-down nas
ssh keel1 "mount -t tmpfs -o size=1M tmpfs /mnt/nas && cp -a $PWD/nas/keelfs /mnt/nas"
ssh keel1 'keelfs snapshot create manual && head -c 2097152 /dev/urandom >/srv/shared/medium'
refused 'no space left' ssh keel1 keelfs nightly run
no_match snapshot said
doctor_finds '.*no space left'
ssh keel1 diff -r "$PWD/nas" /mnt/nas
ssh keel1 'rm /srv/shared/medium && umount /mnt/nas'

# The next run mounts the directory by itself.
night keel1
has_archives '3-full 4-changes 5-full 6-changes'
soon status_is_silent keel2

# A short chain takes the space of the next full backup, and the backups go on.
ssh keel1 "mount -t tmpfs -o size=3500K tmpfs $backups && head -c 1M /dev/urandom >/srv/shared/medium"
says 'lower than before' ssh keel1 keelfs nightly on $backups --keep 1 --increments 1
ssh keel1 keelfs nightly on $backups --keep 2 --increments 1
for _ in 1 2 3; do
    ssh keel1 keelfs nightly run --full
done
night keel1
says 'is postponed' ssh keel1 keelfs nightly run
ssh keel1 "keelfs verify $backups && rm /srv/shared/medium && umount $backups"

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

# --- all machines return to older disks

while_stopped 'cp -a /var/lib/keelfs /var/lib/older'
ssh keel1 'echo abandoned | keelfs write /night && keelfs nightly run'
while_stopped 'rm -r /var/lib/keelfs && mv /var/lib/older /var/lib/keelfs'
# The log must pass its former end.
ssh keel1 'cd /srv/shared && seq 50 | xargs touch'
says 'no record' ssh keel1 keelfs nightly run
ssh keel1 keelfs restore /mnt/nas/keelfs-2 /old
is "$nights" ssh keel1 keelfs read /old/night

# A recent backup of one directory does not stand in for that of the whole tree.
ssh keel1 keelfs keys client /etc/keelfs/authority /etc/keelfs/old --path /old
says 'no backup is due' ssh keel2 keelfs nightly run --if-due
says 'saved and verified' ssh keel1 keelfs nightly run --tls /etc/keelfs/old
says 'saved and verified' ssh keel2 keelfs nightly run --if-due

ssh keel1 keelfs nightly off
refused 'knows no nightly backup of keel1' ssh keel2 keelfs nightly off --machine keel1
refused 'is off' ssh keel1 keelfs nightly run
