# needs: root mounts setfacl python3
mounted behind "$NODE1" -o write-behind
chmod 755 .
cp "$(readlink -f bin/keelfs)" bin/for-users
as_user() { setpriv --reuid 1000 --regid 1000 --clear-groups bin/for-users update "$1" --rename -- sed s/old/new/; }
identity() { stat -c '%u %g %a %h' "$1" && getfattr -d -m - -e hex "$1"; }

for mount in mnt1 behind; do
    # The new file inherits nothing from its directory.
    directory=$mount/$mount
    mkdir "$directory"
    echo old | tee "$directory"/{plain,rich}
    chown 7:8 "$directory/rich"
    setfacl -m u:9:rw "$directory/rich"
    chmod 6750 "$directory/rich"
    setfattr -n user.colour -v blue "$directory/rich"
    setfattr -n trusted.level -v 3 "$directory/rich"
    setfacl -d -m u:1000:rw "$directory"
    set_attribute default-ttl '1h own' "$directory"
    for name in plain rich; do
        before=$(identity "$directory/$name")
        ln -sf "$directory/$name" link
        keelfs update link --rename -- sed s/old/new/
        is new cat "mnt1/$mount/$name"
        is "$before" identity "$directory/$name"
    done
    is none keelfs ttl --recursive "$directory"
    keelfs update link --rename --ttl 9h -- cat
    test "$(attribute ttl link)" -gt 3600
    is 'plain rich' on_one_line ls -A "$directory"
done

# A user replaces only what the user could create.
mkdir -m 777 mnt1/open
echo old | tee mnt1/open/{own,foreign,hidden,ephemeral} mnt1/closed
chmod 666 mnt1/open/foreign
chown 1000:1000 mnt1/open/{own,hidden,ephemeral} mnt1/closed
setfattr -n trusted.level -v 3 mnt1/open/hidden
set_attribute ephemeral session mnt1/open/ephemeral
for file in mnt1/open/{foreign,hidden,ephemeral} mnt1/closed; do
    refused 'without --rename; keelfs has changed nothing' as_user "$file"
    is old cat "$file"
done
as_user mnt1/open/own
is new cat mnt1/open/own
mkdir -m 2777 mnt1/groups
chgrp 50 mnt1/groups
install -m 666 -g 60 /dev/null mnt1/groups/file
refused 'without --rename' unshare --map-root-user keelfs update mnt1/groups/file --rename -- cat
touch volume
refused 'mount point' unshare --mount sh -c 'mount --bind mnt1/closed volume && keelfs update volume --rename -- cat'
refused 'mount point' unshare --mount sh -c 'echo 1 >mnt1/gone && mount --bind mnt1/gone volume && rm mnt1/gone && keelfs update volume --rename -- cat'

# These are the calls of an update that is killed before its rename.
exits_with 137 python3 -c 'import os
draft = os.open("mnt1/open", os.O_TMPFILE | os.O_WRONLY)
os.setxattr(draft, "keelfs.replace-if", b"1")
os.link(str(draft), "mnt1/open/.keelfs-update-1", src_dir_fd=os.open("/proc/self/fd", os.O_PATH))
os.kill(os.getpid(), 9)'
soon is 'ephemeral foreign hidden own' on_one_line ls -A mnt1/open

# Only a rename can replace a running program.
cp /bin/bash mnt1/program
mnt1/program -c :
keelfs update mnt1/program -- cat
mnt1/program -c 'touch runs; until [ -e end ]; do sleep 0.1; done' &
pids+=($!)
soon test -e runs
refused 'add --rename' keelfs update mnt1/program -- cat
refused 'Text file busy' set_attribute cas "$(attribute version mnt1/program)"$'\nx' mnt1/program
keelfs update mnt1/program --rename -- head -c 9
touch end
wait $!

# A script that is often started is no running program.
echo '#!/bin/true' >mnt1/script
chmod +x mnt1/script
while [ -e end ]; do mnt1/script || true; done 2>/dev/null &
pids+=($!)
for _ in {1..20}; do
    keelfs update mnt1/script -- cat
done
rm end
wait $!
