# `keelfs backup --to` creates a private file, and replaces nothing but a regular file.
# needs: root

# The archive is private, even if an earlier attempt has left a readable file.
umask 022
echo x | keelfs write /x
echo old >full.tar.part
entry=$(keelfs backup --to full.tar)
is 600 stat -c %a full.tar

# An incremental backup does not replace a backup that it depends on.
refused 'a backup which it continues' keelfs backup --since "$entry" --to full.tar
echo y | keelfs write /x
keelfs backup --since full.tar --to 1.tar
echo x | keelfs write /x
refused 'a backup which it continues' keelfs backup --since 1.tar --to full.tar
refused 'a backup which it continues' keelfs backup --since 1.tar --to 1.tar

# A device, a named pipe and a link stay what they are.
mknod null c 1 3
keelfs backup --to null
test -c null
mkfifo pipe
cat pipe >piped &
reader=$!
keelfs backup --to pipe
wait "$reader"
test -p pipe
touch linked
ln -s linked link
keelfs backup --to link
test -L link

# Standard output has two names.
keelfs backup --to - >dashed
test ! -e ./-
keelfs backup --to /dev/stdout >standard

# All these archives are complete.
for archive in full.tar piped linked dashed standard; do
    keelfs restore "$archive" "/$archive"
    is x keelfs read "/$archive/x"
done

# Targets that cannot work are refused.
refused 'is a directory' keelfs backup --to .
refused 'cannot compress with bzip2' keelfs backup --to full.tar.bz2
