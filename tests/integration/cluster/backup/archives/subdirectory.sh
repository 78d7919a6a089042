# A mount of a subdirectory shows the directory that is now at its path.
# needs: mounts

mkdir -p mnt1/projects/web
echo good >mnt1/projects/web/page
keelfs backup --to full.tar
mounted web "$NODE1:/projects/web"

# Restores replace the directory while a program has it open.
exec 3<web
echo broken >web/page
keelfs restore full.tar --replace --force
is good cat web/page
rm -r mnt1/projects
keelfs restore full.tar --replace
is good cat web/page
exec 3<&-
grep 'was replaced' web.log

# The mount keeps a moved directory until another directory takes the path.
mv mnt1/projects mnt1/moved
is good cat web/page
mkdir -p mnt1/projects/web
echo new >web/page
is new cat mnt1/projects/web/page
