# `keelfs history`, `keelfs read --snapshot` and `keelfs snapshot restore` follow symbolic links in the same way.
# needs: root

mkdir mnt1/{one,two}
echo good >mnt1/one/real
ln -s one/real mnt1/file
ln -s file mnt1/chain
ln -s one mnt1/directory
ln -s nothing mnt1/one/dangling
ln -s circle mnt1/one/circle
ln -s "$PWD/mnt1/one/real" mnt1/one/absolute
keelfs snapshot create s

# Each of these paths leads to /one/real.
for path in /file /chain /directory/real; do
    echo bad >"mnt1$path"
    is good keelfs read "$path" --snapshot s
    is "$(keelfs history /one/real)" keelfs history "$path"
    says '/one/real is restored' keelfs snapshot restore s "$path" --replace
    is good cat "mnt1$path"
    echo bad >"mnt1$path"
    keelfs snapshot restore s "$path" --to /one/real --replace
    is good cat "mnt1$path"
done

# --missing follows a link to a directory.
rm mnt1/one/real
keelfs snapshot restore s /directory --missing
is good cat mnt1/file

# A link that cannot be followed is restored as a link.
for name in dangling circle absolute; do
    rm "mnt1/one/$name"
    says link keelfs history "/directory/$name"
    says 'is a symbolic link' keelfs snapshot restore s "/directory/$name"
    test -L "mnt1/one/$name"
done
refused 'this very file' keelfs snapshot restore s /one/absolute --to /one/real --replace

# The link itself has changed.
touch mnt1/one/newer
ln -sfn two mnt1/directory
says 'is a symbolic link' keelfs snapshot restore s /directory --replace
test -e mnt1/directory/newer

# The file and its link have changed places.
mv -T mnt1/one/real mnt1/file
ln -s ../file mnt1/one/real
refused 'this very file' keelfs snapshot restore s /file --replace
is good cat mnt1/file
