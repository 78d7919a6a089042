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

# The first snapshot and `doctor` mention the stricter mount option.
says snapshots=root keelfs snapshot create s
keelfs snapshot create second 2>&1 | no_match snapshots=root
keelfs doctor >findings || true
grep snapshots=root findings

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

# With `snapshots=root`, not even an owner sees snapshots.
mounted strict "$NODE1" -o snapshots=root
is old as_user cat mnt1/www/.snapshots/s/file
is old cat strict/www/.snapshots/s/file
refused 'No such file' as_user cat strict/www/.snapshots/s/file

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
