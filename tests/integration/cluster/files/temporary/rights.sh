# Root owns all files but those named `owned`, and the user may write to each of them.
# needs: root
chmod 755 .
cp "$(command -v keelfs)" program
cp -rL cluster/keys/client keys
chown -R 1000 keys
as_user() { KEELFS_TLS=$PWD/keys setpriv --reuid 1000 --regid 1000 --clear-groups "$@"; }
set_as_user() { as_user setfattr -n "user.keelfs.$1" -v "$2" "$3"; }

# The ways to let a file expire.
by_ttl() { set_as_user ttl 1h "$1"; }
by_expires() { set_as_user expires 2100-01-01 "$1"; }
by_ephemeral() { set_as_user ephemeral session "$1"; }
by_cas() { set_as_user cas "$(attribute version "$1") ttl=1h"$'\n'new "$1"; }
by_staged_cas() { set_as_user stage $'id 0\nnew' "$1" && set_as_user cas-staged "id 3 $(attribute version "$1") ttl=1h" "$1"; }
by_subcommand() { as_user ./program ttl "$1" 1h; }
by_write() { as_user ./program write "$1" --ttl 1h </dev/null; }

mkdir -m 755 mnt1/closed
mkdir -m 777 mnt1/open
mkdir -m 1777 mnt1/sticky
touch mnt1/{closed/file,closed/owned,open/file,open/linked,sticky/file,sticky/owned}
ln mnt1/open/linked mnt1/closed/
chmod 666 mnt1/*/*
chown 1000 mnt1/{closed,sticky}/owned

for way in by_ttl by_expires by_ephemeral by_cas by_staged_cas by_subcommand by_write; do
    for file in closed/file closed/owned open/linked sticky/file; do
        refused '' $way mnt1/$file
        grep -E 'not permitted|ermission denied' said
        refused 'No such attribute' attribute ttl mnt1/$file
    done
    $way mnt1/sticky/owned
    $way mnt1/open/file
done
soon grep -q 'user 1000 cannot set an expiry' cluster/mount-1.log
refused 'not permitted' as_user ./program rm mnt1/sticky/file

# Other changes need only the permission to write.
set_attribute ttl 1h mnt1/closed/file
set_as_user cas "$(attribute version mnt1/closed/file)"$'\n'new mnt1/closed/file
set_as_user ttl 0 mnt1/closed/file
