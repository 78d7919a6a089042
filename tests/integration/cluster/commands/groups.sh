# With --preserve, a user keeps a group of which the user is a member. Otherwise the copy would be open to the user's own group.
# needs: root mounts

chmod 755 .
cp "$(readlink -f bin/keelfs)" bin/for-users
mkdir home
cp -r cluster/keys/client home/keys
echo secret >home/file
chmod 640 home/file
chown -R 1000:34 home
as_member() { KEELFS_TLS=home/keys setpriv --reuid 1000 --regid 1000 --groups 34 bin/for-users "$@"; }

as_member cp --preserve home/file :/file
as_member cp --preserve :/file home/back
is '1000:34:640 1000:34:640' on_one_line stat -c %u:%g:%a mnt1/file home/back
