# Programs can create a real entry named `.snapshots`. It hides the snapshots of its directory until it is removed.
# needs: root rsync

chmod 755 .
mkdir -p source/.snapshots
echo real >source/.snapshots/f
tar -cf tree.tar -C source .snapshots
original=$PWD/source/.snapshots

# as_user COMMAND…: runs the command as $user in $directory.
as_user() {
    setpriv --reuid "$user" env -C "$directory" "$@"
}

# create WAY: creates .snapshots/f in one of these ways.
ways=(mkdir cp rsync-with-modes tar symlink mv rsync after-a-file)
create() {
    case $1 in
        mkdir)
            as_user mkdir .snapshots
            as_user sh -c 'echo real >.snapshots/f'
            ;;
        cp) as_user cp -r "$original" . ;;
        rsync-with-modes) as_user rsync -rlpt "$original" . ;;
        tar) as_user tar -xf "$PWD/tree.tar" ;;
        symlink) as_user ln -sT "$original" .snapshots ;;
        mv)
            as_user cp -r "$original" new
            as_user mv new .snapshots
            ;;
        rsync) as_user rsync -r "$original" . ;;
        after-a-file)
            as_user sh -c 'echo >.snapshots'
            as_user rm .snapshots
            if ! as_user test -d .snapshots; then
                as_user mkdir .snapshots
            fi
            as_user sh -c 'echo real >.snapshots/f'
            ;;
    esac
}

# User 0 is root, user 1 owns its directories, and user 2 may only write to its directories.
for way in "${ways[@]}"; do
    mkdir -m 755 "mnt1/0-$way" "mnt1/1-$way"
    chown 1 "mnt1/1-$way"
    mkdir -m 777 "mnt1/2-$way"
done
keelfs snapshot create s

# Each user tries each way. For a user who may not enter `.snapshots`, a program that first looks for the name fails instead.
for user in 0 1 2; do
    for way in "${ways[@]}"; do
        directory=mnt1/$user-$way
        is s ls "$directory/.snapshots"
        if [[ $way != @(mkdir|symlink) ]] && ! as_user ls .snapshots; then
            continue
        fi
        create "$way"
        is .snapshots ls -A "$directory"
        is real cat "$directory/.snapshots/f"
        rm -r "$directory/.snapshots"
        is s ls "$directory/.snapshots"
    done
done
