# With every mount option, ordinary programs read a snapshot, cannot change it, and do not enter it when they walk the tree.
# needs: root mounts sqlite3 rsync

# A tree with a large file, links, a long directory, an attribute, a program and a database.
mkdir -p source/{sub,many}
seq 400000 >source/large
ln source/large source/sub/link
ln -s large source/symlink
touch source/many/{1..300}
setfattr -n user.a -v b source/large
cp /bin/true source
sqlite3 source/db 'create table t as select 7'
tar --xattrs -cf tree.tar -C source .

round=0
for options in rw pages,notify,write-behind consistency=local consistency=quorum,memory=1M; do
    round=$((round + 1))
    mount=mount-$round
    live=$mount/$round
    old=$live/.snapshots/s
    mounted "$mount" "$NODE2" -o "$options,snapshots=root"
    keelfs restore tree.tar "/$round"
    soon test -e "$live"

    # `.snapshots` appears in each directory with the first snapshot, but no listing shows it.
    test ! -e "$live/.snapshots"
    keelfs snapshot create s
    soon test -e "$old"
    exec 3<"$old/large"
    is '' find "$mount" -name .snapshots
    is s ls "$live/sub/.snapshots"
    cmp "$old/sub/link" "$live/sub/.snapshots/s/link"

    # Programs use the old files after the live ones have changed.
    echo new >"$live/large"
    rm -r "${live:?}"/{sub,db}
    is '' rsync -naicHX --delete source/ "$old"
    "$old/true"
    df "$old"
    is 7 sqlite3 "$old/db" 'select * from t'
    flock -s "$old/large" true
    cp "$old/large" "$live/copy"
    cmp source/large "mnt1/$round/copy"

    # Every change is refused.
    refused Read-only env -C "$old" touch new
    refused Read-only env -C "$old" touch large
    refused Read-only env -C "$old" rm large
    refused Read-only env -C "$old" mkdir new
    refused Read-only env -C "$old" mv large new
    refused Read-only env -C "$old" chmod 0 .
    refused Read-only env -C "$old" truncate -s0 large
    refused Read-only env -C "$old" setfattr -n user.a large
    refused Read-only env -C "$old" flock large true
    refused Read-only env -C "$old" rmdir ../s

    # An open file becomes stale when its snapshot is deleted.
    keelfs snapshot delete s
    soon test ! -e "$old"
    soon refused Stale wc -l <&3
    exec 3<&-
    unmounted "$mount"
done
keelfs check
