# The error for an unusable path says what the path is, and how to go on.
# needs: root mounts

mkdir mnt1/site
echo old >mnt1/site/f
keelfs snapshot create s1
echo new >mnt1/site/f

# No command is advised: a restore is not what rm asks for, and a renamed directory has another path in the snapshot.
for command in 'read mnt1/site/.snapshots/s1/f' 'ls mnt1/site/.snapshots/s1' 'rm -r mnt1/.snapshots/s1'; do
    # shellcheck disable=SC2086 # the command is words
    refused 'it is in a snapshot' keelfs $command
    is 0 awk '/restore|--snapshot/ { n++ } END { print n + 0 }' said
done
is old cat mnt1/site/.snapshots/s1/f

ln -s mnt1/site site
ln -s mnt1/site/f file
refused 'add a slash' keelfs ls site
is f keelfs ls site/
refused 'name its target' keelfs read file

ln -s f mnt1/site/link
refused 'symbolic link' keelfs write mnt1/site/link /dev/null
refused 'symbolic link' keelfs cas /site/link 1 /dev/null
refused 'symbolic link' keelfs txn --write /site/link=/dev/null

# A container's volume of a single file stays with the old file.
touch volume
refused 'removed or replaced' unshare --mount sh -c \
    'mount --bind mnt1/site/f volume && sed -i s/new/newer/ mnt1/site/f && keelfs read volume'
