# `keelfs restore` reads the archives of GNU tar, bsdtar and git.
# needs: root setfacl git bsdtar zstd

# describe DIRECTORY: prints the metadata and the checksums of the files.
describe() {
    env -C "$1" find . ! -type d -printf '%p %y %m %U %n %s %l %Ts\n' | sort
    env -C "$1" find . -type f -exec md5sum {} + | sort
}

# round_trip PROGRAM FLAG…: packs `source`, restores the archive to the new directory $restored, and compares the two trees.
count=0
round_trip() {
    count=$((count + 1))
    restored=mnt1/$count
    "$@" -cf "$count.tar" -C source .
    keelfs restore "$count.tar" "/$count"
    describe source >expected
    describe "$restored" | diff expected -
}

# same_output COMMAND…: the command prints the same in `source` and in the last restored tree.
same_output() {
    env -C source "$@" >expected
    env -C "$restored" "$@" | diff expected -
}

# The oldest format has files, links and owners.
mkdir -p source/d
echo a >source/d/a
ln source/d/a source/b
ln -s /nowhere source/link
chown 77 source/b
round_trip tar --format=v7

# ustar adds longer paths and named pipes.
long=$(printf 'x%.0s' {1..90})
mkdir "source/$long"
echo long >"source/$long/$long"
mkfifo source/fifo
round_trip tar --format=ustar

# Later formats add any name, long link targets, large user IDs, times before 1970, and holes.
echo longer >"source/$long/$long"$'\xff'"$long"
ln -s "source/${long}source/$long" source/far
chown 3000000 source/fifo
touch -d 1960-01-01 source/b
for piece in {1..40}; do
    echo "$piece" | dd of=source/holes bs=64K seek="$piece" status=none
done
truncate -s 5M source/holes
round_trip tar --format=gnu --sparse --label=label --gzip
round_trip tar --format=oldgnu --sparse --zstd --listed-incremental=listing
for version in 0.0 0.1 1.0; do
    round_trip tar --format=pax --sparse-version="$version" --xz
done
round_trip bsdtar --format=pax --options hdrcharset=BINARY
used_kib=$(du -k "$restored/holes" | cut -f1)
test "$used_kib" -lt 1000

# Zeros may follow a compressed archive.
for compression in gzip zstd; do
    {
        tar -c "--$compression" -C source .
        head -c 999 /dev/zero
    } | keelfs restore - "/$compression"
done

# Of tar's incremental archives, only the first is complete and is accepted.
for format in gnu pax; do
    tar -c --format="$format" --listed-incremental="$format.listing" -C source . | keelfs restore - /gzip --replace
    tar -c --format="$format" --listed-incremental="$format.listing" -C source . >increment
    refused 'files that the archive lacks' keelfs restore increment /gzip --replace
done

# Access lists and binary attributes are restored.
setfacl -m u:root:r,u:4321:rw,d:g:root:x source/d
setfattr -n user.a -v 0x000aff source/b
round_trip tar --acls
same_output getfacl -n d
round_trip tar --acls --xattrs
same_output getfacl -n d
round_trip bsdtar --options hdrcharset=BINARY
same_output getfacl -n d
same_output getfattr -d b

# An archive of git has no member for its top directory, so the replaced directory keeps its mode.
git init -q repository
echo code >repository/main
git -C repository add main
git -C repository -c user.name=a -c user.email=a@example.org commit -qm first
mkdir -m 750 mnt1/old
echo old >mnt1/old/file
git -C repository archive --prefix=src/ HEAD | keelfs restore - /old --replace
is src ls -A mnt1/old
is 750 stat -c %a mnt1/old
is code cat mnt1/old/src/main
