# docs/exports.md: two Samba servers export one directory, and restic and borg save a snapshot.
# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here

# start_samba MACHINE: with the share of the first example.
start_samba() {
    mkdir -p "$1"/{etc/samba,lib/samba/private,log/samba}
    cat >"$1/etc/samba/smb.conf" <<'END'
[global]
cache directory = /var/lib/samba
load printers = no
END
    ssh "$1" mkdir /run/samba
    run_example_on "$1" 1
    printf 'secret\nsecret\n' | ssh "$1" smbpasswd -sa root
    ssh "$1" smbd -D
}

# smb MACHINE COMMANDS: runs commands of smbclient in one connection to the server of this machine.
smb() {
    stdbuf -oL smbclient -s /dev/null -U root%secret "//$1/office" -c "$2"
}

nodes 2 -o notify,snapshots=all
start_samba keel1
start_samba keel2
soon smb keel1 ls
soon smb keel2 ls

# New contents and names are visible through the other server at once.
for lines in 10000 20000 30000; do
    seq "$lines" >sent
    smb keel1 'put sent file'
    smb keel2 'get file got'
    cmp sent got
done
smb keel2 'mkdir d'
smb keel2 'rename file d/file'
refused NO_SUCH_FILE smb keel1 'ls file'
smb keel1 'rename d/file file'

# Another member of the group may change the file and the directory that Samba has created.
ssh keel1 setpriv --reuid 1 --regid users --clear-groups touch /srv/shared/office/{file,d/colleague}

# A client that watches a directory is told of changes through the other server. Nothing shows when the watch begins, so each
# attempt creates another file.
new_file_is_reported() {
    smb keel1 "put sent d/new-$RANDOM"
    grep new- events
}
smb keel2 'notify d' >events &
soon new_file_is_reported

# While a program on keel1 locks a file, the server on keel2 refuses to read the file.
ssh keel1 python3 "$PWD/guides/files/hold-lock.py" /srv/shared/office/file >holder &
soon test -s holder
refused LOCK_CONFLICT smb keel2 'get file got'
kill "$(<holder)"
soon smb keel2 'get file got'

# Share modes hold only within one server: the other server deletes an open file. `notify` never ends, so the file stays open.
smb keel1 'open file; notify d' >opened &
soon grep fnum opened
grep SHARING_VIOLATION <(smb keel1 'del file')
smb keel2 'del file'
ssh keel1 test ! -e /srv/shared/office/file

# A snapshot of the schedule appears as a previous version, and keeps the old contents.
smb keel1 'put sent d/report'
run_example_on keel1 2
ssh keel1 smbcontrol smbd reload-config
soon says @GMT smb keel1 'allinfo d/report'
version=$(grep -m 1 -o '@GMT[-.0-9]*' said)
ssh keel2 'echo spoiled >/srv/shared/office/d/report'
smb keel1 "get $version/d/report got"
cmp sent got

# with_repositories COMMANDS: runs them on keel1, with the settings of restic and borg.
with_repositories() {
    local settings="RESTIC_REPOSITORY=$PWD/restic RESTIC_PASSWORD=secret BORG_REPO=$PWD/borg HOME=$PWD"
    ssh keel1 "set -e; export $settings; $1"
}
with_repositories 'restic init'
with_repositories 'borg init -e none'

# borg always reads the newest file again, so the report must not be the newest.
ssh keel1 touch /srv/shared/newest

# The second backup reads another snapshot. Yet restic finds no change, and borg lists the report as unchanged (U).
backup=$(example 3)
with_repositories "$backup"
says '0 new,     0 changed' with_repositories "$backup"
grep '^U .*/d/report' said
