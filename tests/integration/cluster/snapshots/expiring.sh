# A rollback deletes no file merely because snapshots omit it. With a scoped certificate too, it also spares locks.
# needs: root mounts

export KEELFS_TLS=$PWD/cluster/keys/client
mkdir -p mnt1/app/uploads
echo good >mnt1/app/config
echo elsewhere >mnt1/outside
echo data | keelfs write /app/uploads/old --ttl 30d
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
keelfs ttl /app/uploads/old 0
refused "$omits" keelfs snapshot restore s /app --replace
is 'bad data more' on_one_line cat mnt1/app/{config,uploads/old}

# The advice works.
keelfs snapshot restore s /app/config --replace
is good cat mnt1/app/config
keelfs snapshot restore s /app --replace --delete-expiring
is '' ls mnt1/app/uploads

# The same holds for an empty directory.
mkdir mnt1/app/spool
keelfs ttl /app/spool 30d
keelfs snapshot create t
keelfs backup /app --snapshot t --to t.tar
refused 'would delete /app/spool' keelfs snapshot restore t /app --replace
refused 'would delete /app/spool' keelfs restore t.tar /app --replace
touch mnt1/app/spool/newer
refused 'would delete /app/spool' keelfs snapshot restore t /app --replace
keelfs snapshot restore t /app --replace --delete-expiring
test ! -e mnt1/app/spool

# And for a file that has taken a name of the snapshot.
echo draft | keelfs write /app/draft --ttl 30d
keelfs snapshot create u
mv mnt1/app/{draft,config}
refused 'would delete /app/config' keelfs snapshot restore u /app --replace
keelfs snapshot restore u /app --replace --delete-expiring
is good cat mnt1/app/config

# A rollback does undo the creation of an expiring file, and the move of a file that the snapshot has.
echo data | keelfs write /app/uploads/new --ttl 30d
mv mnt1/outside mnt1/app/uploads
keelfs snapshot restore s /app --replace
is '' ls mnt1/app/uploads

echo data | keelfs write /app/uploads/new --ttl 30d
keelfs restore s.tar /app --replace --delete-expiring
is '' ls mnt1/app/uploads

# A scoped certificate may not list locks.
exec 3<mnt1/app/config
flock 3
refused 'hold locks' keelfs snapshot restore s / --replace --tls key </dev/null
exec 3<&-
