# expiries PATH: prints each expiring name below the path, after the origin of its expiry.
# needs: root python3
expiries() {
    keelfs ttl --recursive "$1" --json |
        python3 -c 'import json, sys; print(*["own folder".split()[f["inside"]] + ":" + f["path"][len(sys.argv[1]):] for f in json.load(sys.stdin)])' "$1"
}

mkdir -p mnt1/app/tmp
set_attribute default-ttl '1h inside' mnt1/app/tmp
mkdir mnt1/app/tmp/{dir,leaves}
touch mnt1/app/tmp/{dir/file,leaves/file,own,permanent}
set_attribute ttl 2h mnt1/app/tmp/own
set_attribute ttl 0 mnt1/app/tmp/permanent
keelfs backup /app --to full.tar
keelfs backup /app/tmp/dir --to dir.tar
mv mnt1/app/tmp/leaves mnt1/app/
keelfs backup /app --since full.tar --to moved.tar
keelfs snapshot create moved
saved='folder:/tmp/dir folder:/tmp/dir/file own:/tmp/own'
is "$saved" expiries /app

keelfs restore full.tar /copy --then moved.tar
is "$saved" expiries /copy
is '3600 inside' attribute default-ttl mnt1/copy/tmp
keelfs restore full.tar /app --then moved.tar --replace
is "$saved" expiries /app

# Without their folder, the files are kept. In another place of a folder, they get its full time.
keelfs restore dir.tar /rescued
is '' expiries /rescued
keelfs restore dir.tar /app/tmp/again
is 'folder: folder:/file' expiries /app/tmp/again
keelfs snapshot restore moved /app/leaves --to /app/tmp/back
is 'folder: folder:/file' expiries /app/tmp/back
keelfs snapshot restore moved /app/leaves/file --to /app/tmp/single
is folder: expiries /app/tmp/single
tar -C mnt1/app/leaves -cf plain.tar file
mkdir mnt1/app/tmp/existing
for target in unpacked existing; do
    keelfs restore plain.tar /app/tmp/$target
    is 'folder: folder:/file' expiries /app/tmp/$target
done
mkdir mnt1/inbox
set_attribute default-ttl '1h inside' mnt1/inbox
keelfs restore plain.tar /inbox
is folder:/file expiries /inbox
rm mnt1/inbox/file
tar -C mnt1/app/leaves -c . | keelfs restore - /inbox
is folder:/file expiries /inbox
set_attribute default-ttl '9h inside' mnt1/inbox
keelfs restore dir.tar /inbox/dir
test "$(keelfs ttl /inbox/dir/file)" -gt 3600
keelfs restore plain.tar /app/tmp/kept --no-expiry
keelfs snapshot restore moved /app/tmp/dir --to /app/tmp/kept/dir --no-expiry
is '' expiries /app/tmp/kept

# At its former path, a permanent file stays permanent. A rollback leaves unchanged expiring files in place.
rm mnt1/app/tmp/permanent
keelfs snapshot restore moved /app/tmp/permanent
is '' expiries /app/tmp/permanent
ln mnt1/app/tmp/dir/{file,link}
keelfs snapshot create linked
inodes=$(stat -c %i mnt1/app/tmp/{own,dir/file})
before=$(expiries /app)
rm -r mnt1/app/tmp/{back,permanent}
keelfs snapshot restore linked /app --replace
is "$before" expiries /app
is "$inodes" stat -c %i mnt1/app/tmp/{own,dir/file}

# With --missing, the live folders below the target count. A spared hard link stays spared.
mkdir -p mnt1/{site,mirror}/uploads
echo a | tee mnt1/site/{linked,renewed}
ln mnt1/site/linked mnt1/site/uploads/
ln mnt1/site/{renewed,backup}
set_attribute default-ttl '1h inside' mnt1/site/uploads
set_attribute default-ttl '9h inside' mnt1/mirror/uploads
touch mnt1/site/uploads/photo
keelfs snapshot create site
rm mnt1/site/{uploads/*,backup}
set_attribute ttl 1h mnt1/site/renewed
keelfs snapshot restore site /site --missing
is 'own:/renewed folder:/uploads/photo' expiries /site
keelfs snapshot restore site /site --to /mirror --missing
is 'folder:/uploads/linked folder:/uploads/photo' expiries /mirror
test "$(keelfs ttl /mirror/uploads/photo)" -gt 3600

# A missing hard link of an expiring file comes back with its own saved expiry or none, and changes no other.
mkdir -p mnt1/host/daily
set_attribute default-ttl '1h inside' mnt1/host/daily
echo a | tee mnt1/host/daily/{1,exported}
ln mnt1/host/daily/{1,2}
ln mnt1/host/{daily/exported,original}
keelfs snapshot create daily
rm mnt1/host/daily/{1,exported}
keelfs snapshot restore daily /host --missing
is 'folder:/daily/1 folder:/daily/2 folder:/daily/exported' expiries /host
rm mnt1/host/daily/1
keelfs snapshot restore daily /host --missing --no-expiry
is 'folder:/daily/2 folder:/daily/exported' expiries /host

# An incremental backup notices the end of the folder.
keelfs backup /copy --to before.tar
setfattr -x keelfs.default-ttl mnt1/copy/tmp
keelfs backup /copy --since before.tar --to ended.tar
keelfs restore before.tar /ended --then ended.tar
is own:/tmp/own expiries /ended

# A default with the word `own` is saved without that word. It comes back, also through tar.
mkdir mnt1/leases mnt1/untarred
set_attribute default-ttl '1h own' mnt1/leases
keelfs backup /leases --to leases.tar
keelfs restore leases.tar /restored
tar -xf leases.tar -C mnt1/untarred --xattrs --xattrs-include='*'
is '3600 own' attribute default-ttl mnt1/restored
is '3600 own' attribute default-ttl mnt1/untarred
set_attribute default-ttl "$(attribute default-ttl mnt1/restored)" mnt1/untarred

# tar creates the files of an increment in the folder, where they would get its expiry.
keelfs backup /app --to first.tar
echo more >>mnt1/app/tmp/permanent
keelfs backup /app --since first.tar --to second.tar
mkdir mnt1/extracted
for archive in first.tar second.tar; do
    tar -xf $archive -C mnt1/extracted --listed-incremental=/dev/null --xattrs --xattrs-include='*'
done
is more cat mnt1/extracted/tmp/permanent
refused 'No such attribute' attribute ttl mnt1/extracted/tmp/permanent
