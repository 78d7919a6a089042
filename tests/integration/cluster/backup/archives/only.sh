# `restore --only` takes one directory from an archive or a chain, and stores nothing else.
# needs: root rsync zstd

# The first names of the hard links are outside the directory, because a backup has the files of the top first.
mkdir -p mnt1/{app/{photos/gone,photos-old},away/moved}
head -c 3M /dev/urandom >mnt1/large
head -c 8M /dev/urandom >mnt1/app/photos-old/other
echo small | tee mnt1/small mnt1/app/photos/{gone/file,edited}
ln mnt1/{large,small} mnt1/app/photos
ln mnt1/large mnt1/away/moved/link
chmod 750 mnt1/app/photos
keelfs backup --to full.tar.zst
cp -a mnt1/app/photos first

# The increment has a link whose data is only in the full backup.
mv mnt1/away/moved mnt1/app/photos
rm -r mnt1/app/photos/gone
echo new >mnt1/app/photos/edited
keelfs backup --since full.tar.zst --to changes.tar

# The quota has no room for the other files.
mkdir mnt1/tight
set_attribute quota 7M mnt1/tight
keelfs restore full.tar.zst /tight/photos --only /app/photos
is '' rsync -naicH --delete first/ mnt1/tight/photos
chain=(full.tar.zst --then changes.tar)
says '2 would appear, 1 would change, 2 would disappear' keelfs restore "${chain[@]}" /tight/photos --only /app/photos --replace --dry-run
keelfs restore "${chain[@]}" /tight/photos --only /app/photos --replace
is '' rsync -naicH --delete mnt1/app/photos/ mnt1/tight/photos

# Mistakes and damage change nothing, even if the damage is in another directory.
refused 'no directory /app/photos/gone' keelfs restore "${chain[@]}" /new --only /app/photos/gone
refused 'no directory /small' keelfs restore full.tar.zst /new --only /small
refused 'create that directory' keelfs restore full.tar.zst /new/photos --only /app/photos
refused 'reads the archive twice' keelfs restore - /new --only /app <full.tar.zst
zstd -dc full.tar.zst | sed 's/\x00small$/\x00wrong/' >damaged.tar
refused damaged keelfs restore damaged.tar /new --only /away
test ! -e mnt1/new

# The advice against a wrong target keeps the increment, and survives any name.
mv mnt1/app/photos "mnt1/app/Zoë's photos"
keelfs backup --since changes.tar --to 'last changes.tar'
rm "mnt1/app/Zoë's photos/edited"
refused 'would be deleted' keelfs restore "${chain[@]}" --then 'last changes.tar' /app --only "/app/Zoë's photos" --replace
cut -d '`' -f 2 said | bash
is new cat "mnt1/app/Zoë's photos/edited"
test -e mnt1/app/photos-old/other
