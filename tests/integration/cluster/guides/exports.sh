nodes 2 -o notify,snapshots=all
for n in 1 2; do
    mkdir -p keel$n/{etc/samba,lib/samba/private,log/samba}
    printf '%s\n' '[global]' 'cache directory = /var/lib/samba' 'load printers = no' >keel$n/etc/samba/smb.conf
    ssh keel$n "set -e; mkdir /run/samba; $(example 1)"
    printf 'secret\nsecret\n' | ssh keel$n smbpasswd -sa root; ssh keel$n smbd -D
done
smb() { stdbuf -oL smbclient -s /dev/null -U root%secret //keel$1/office -c "$2"; }
soon smb 1 ls; soon smb 2 ls
for n in 1 2 3; do seq ${n}0000 >sent; smb 1 'put sent file'; smb 2 'get file got'; cmp sent got; done
smb 2 'mkdir d; rename file d/file'; refused NO_SUCH_FILE smb 1 'ls file'; smb 1 'rename d/file file'
ssh keel1 'cd /srv/shared/office; setpriv --reuid 1 --regid users --clear-groups touch file d/colleague'

smb 2 'notify d' >events &
is_told() { smb 1 "put sent d/new-$RANDOM"; grep new- events; }; soon is_told

hold='import fcntl, os, time; f = open("/srv/shared/office/file", "r+"); fcntl.lockf(f, fcntl.LOCK_EX); print(os.getpid()); time.sleep(200)'
ssh keel1 "python3 -uc '$hold'" >holder &
soon test -s holder; refused LOCK_CONFLICT smb 2 'get file got'; kill $(<holder); soon smb 2 'get file got'

smb 1 'open file; notify d' >opened &
soon grep fnum opened; grep SHARING_VIOLATION <(smb 1 'del file'); smb 2 'del file'; ssh keel1 test ! -e /srv/shared/office/file

smb 1 'put sent d/report'
ssh keel1 "set -e; $(example 2)"
ssh keel1 smbcontrol smbd reload-config
soon says @GMT smb 1 'allinfo d/report'
version=$(grep -m 1 -o '@GMT[-.0-9]*' said)
ssh keel2 'echo spoiled >/srv/shared/office/d/report'
smb 1 "get $version/d/report got"
cmp sent got

settings="export RESTIC_REPOSITORY=$PWD/restic RESTIC_PASSWORD=secret BORG_REPO=$PWD/borg HOME=$PWD"
# borg always reads the newest file again.
ssh keel1 "set -e; $settings; restic init; borg init -e none; touch /srv/shared/newest; $(example 3)"
says '0 new,     0 changed' ssh keel1 "set -e; $settings; $(example 3)"
grep '^U .*/d/report' said
