# A rollback deletes no file merely because snapshots omit it, as they omit ephemeral files.
# With a scoped certificate too, it also spares locks.
# needs: root mounts

# ephemeral PATH: creates such a file.
ephemeral() {
    echo data >"$1"
    set_attribute ephemeral session "$1"
}

export KEELFS_TLS=$PWD/cluster/keys/client
mkdir -p mnt1/app/uploads
echo good >mnt1/app/config
echo elsewhere >mnt1/outside
ephemeral mnt1/app/uploads/old
keelfs snapshot create s
keelfs backup /app --snapshot s --to s.tar
keelfs keys client cluster/keys/authority key --path /app
echo bad >mnt1/app/config

omits='would delete /app/uploads/old'
refused "$omits" keelfs snapshot restore s /app --replace --force
refused "$omits" keelfs snapshot restore s /app --replace --dry-run
refused "$omits" keelfs restore s.tar /app --replace --force
refused 'would delete /uploads/old' keelfs snapshot restore s / --replace --tls key
mv mnt1/app mnt1/renamed
refused 'would delete /renamed/uploads/old' keelfs snapshot restore s /app --to /renamed --replace
mv mnt1/renamed mnt1/app

# Neither new content nor the end of its expiry puts the file into the snapshot.
echo more >>mnt1/app/uploads/old
setfattr -x keelfs.ephemeral mnt1/app/uploads/old
refused "$omits" keelfs snapshot restore s /app --replace
is 'bad data more' on_one_line cat mnt1/app/{config,uploads/old}

# The advice works.
keelfs snapshot restore s /app/config --replace
is good cat mnt1/app/config
keelfs snapshot restore s /app --replace --delete-expiring
is '' ls mnt1/app/uploads

# The same holds for an empty directory.
mkdir mnt1/app/spool
set_attribute ephemeral session mnt1/app/spool
keelfs snapshot create t
keelfs backup /app --snapshot t --to t.tar
refused 'would delete /app/spool' keelfs snapshot restore t /app --replace
refused 'would delete /app/spool' keelfs restore t.tar /app --replace
touch mnt1/app/spool/newer
refused 'would delete /app/spool' keelfs snapshot restore t /app --replace
keelfs snapshot restore t /app --replace --delete-expiring
test ! -e mnt1/app/spool

# And for a file that has taken a name of the snapshot.
ephemeral mnt1/app/draft
keelfs snapshot create u
mv mnt1/app/{draft,config}
refused 'would delete /app/config' keelfs snapshot restore u /app --replace
keelfs snapshot restore u /app --replace --delete-expiring
is good cat mnt1/app/config

# A rollback does undo the creation of an ephemeral file, and the move of a file that the snapshot has.
ephemeral mnt1/app/uploads/new
mv mnt1/outside mnt1/app/uploads
keelfs snapshot restore s /app --replace
is '' ls mnt1/app/uploads

ephemeral mnt1/app/uploads/new
keelfs restore s.tar /app --replace --delete-expiring
is '' ls mnt1/app/uploads

# An expiring file is in the snapshot, and in its archive. Both bring it back with its deadline.
echo photo | keelfs write /app/uploads/photo --ttl 90d
deadline=$(attribute expires mnt1/app/uploads/photo)
keelfs snapshot create v
keelfs backup /app --snapshot v --to v.tar
keelfs backup /app --since v.tar --to later.tar
for restore in 'snapshot restore v /app' 'restore v.tar /app --then later.tar'; do
    for lost in photo nothing; do
        rm -f mnt1/app/uploads/$lost
        # shellcheck disable=SC2086 # several words
        keelfs $restore --replace
        is photo cat mnt1/app/uploads/photo
        is "$deadline" attribute expires mnt1/app/uploads/photo
    done
done
keelfs restore v.tar /app --replace

# A scoped certificate may not list locks, but it may list expiries.
set_attribute default-ttl '1h inside' mnt1/app/uploads
touch mnt1/app/uploads/temporary
says /uploads/temporary keelfs ttl --recursive / --tls key
echo changed >mnt1/app/config
exec 3<mnt1/app/config
flock 3
refused 'hold locks' keelfs snapshot restore s / --replace --tls key </dev/null
exec 3<&-
