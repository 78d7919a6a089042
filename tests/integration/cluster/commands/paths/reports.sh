# A subcommand that reports "none" has looked behind a symbolic link, or says that it could not.
# needs: root

mkdir mnt1/release
touch mnt1/release/f
ln -s release mnt1/current
ln -s release/f mnt1/file
ln -s /only/on/other/machines mnt1/outside
set_attribute quota 1M mnt1/release
keelfs ttl /release/f 1h
exec 8<mnt1/release/f
flock 8

for link in mnt1/current /current /current/; do
    says /release keelfs quota "$link"
    says /release/f keelfs locks "$link"
    says /release/f keelfs ttl --recursive "$link"
done
says /release/f keelfs locks mnt1/file
says /release/f keelfs ttl --recursive mnt1/file

says 'name its target' keelfs quota mnt1/outside
says 'name its target' keelfs locks mnt1/outside
says 'name its target' keelfs ttl --recursive mnt1/outside

# A link has its own expiry.
setfattr -h -n keelfs.ttl -v 1h mnt1/current
says /current keelfs ttl --recursive /current
has_said /release/f
