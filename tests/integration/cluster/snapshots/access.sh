# Neither a move nor a chmod lets a user read old files that the user could not reach when the snapshot was taken.
# needs: namespaces rsync

as_user() {
    setpriv --reuid 1 --regid 1 --clear-groups "$@"
}

# The user owns four directories. Three of them lie below directories that only root may enter.
chmod 755 .
mkdir -p mnt1/{private/{moved,volume},opened/inner,www,copy} bound source/.snapshots
for directory in private/{moved,volume} opened/inner www; do
    echo old >"mnt1/$directory/file"
    chown 1 "mnt1/$directory"
done
chmod 700 mnt1/{private,opened}

keelfs snapshot create s

# The user can now reach two more directories, but not their snapshots.
mv mnt1/private/moved mnt1/
chmod 755 mnt1/opened
for directory in moved opened/inner; do
    is old cat "mnt1/$directory/.snapshots/s/file"
    refused denied as_user cat "mnt1/$directory/.snapshots/s/file"
done

# Through a bind mount, as in a container, the directories above the volume do not count.
read_in_container() {
    mount --bind mnt1/private/volume bound
    as_user cat bound/.snapshots/s/file
}
export -f as_user read_in_container
is old unshare --mount bash -ec read_in_container

# By default, the name does not exist, even for root. So it can be the name of a copy.
mounted plain "$NODE1"
refused 'No such file' cat plain/www/.snapshots/s/file
is old keelfs read /www/file --snapshot s
cp -r plain/www plain/opened/.snapshots
is file ls plain/opened/.snapshots
rm -r plain/opened/.snapshots

# With `snapshots=root`, only the administrator enters. An owner does not, and neither does user 0 of a container. A backup program
# would skip a path that seems to be missing.
mounted strict "$NODE1" -o snapshots=root
is old as_user cat mnt1/www/.snapshots/s/file
for stranger in as_user 'setpriv --bounding-set -sys_admin' 'unshare --map-root-user'; do
    # The administrator comes first, so that the kernel knows the name.
    is old cat strict/www/.snapshots/s/file
    # shellcheck disable=SC2086 # a command with its arguments
    refused denied $stranger cat strict/www/.snapshots/s/file
done

# The name does not seem to be missing with `snapshots=owner` either, even in a directory in which all may create it.
chmod 777 mnt1/opened
refused denied as_user cat mnt1/opened/.snapshots/s/inner/file

# A mount that cannot see its callers takes no user 0 for the administrator.
mkdir blind
mounts+=("$PWD/blind")
unshare --pid --fork keelfs mount "$NODE1" blind -o nosharecache,snapshots=root >blind.log 2>&1 &
soon test -e blind/www
refused denied setpriv --bounding-set -all cat blind/www/.snapshots/s/file

# rsync sets no mode and no owner that seem right already.
touch source/.snapshots/secret
chown -R 1 source mnt1/copy
chmod 700 source/.snapshots
rsync -rpo source/ mnt1/copy
is '700 1' stat -c '%a %u' mnt1/copy/.snapshots

# A chmod makes `.snapshots` a real directory. The log and the subcommands report that it hides the snapshots.
chmod a+rx strict/www/.snapshots
soon says '/www/.snapshots, which is now a real directory' cat strict.log
says '/www/.snapshots hides' keelfs snapshot list
refused '/www/.snapshots hides' keelfs doctor
