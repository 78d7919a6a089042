# Subcommands that read follow symbolic links, but never out of the directory of a scoped certificate.

keelfs keys client cluster/keys/authority team --path /team
export KEELFS_TLS=$PWD/team
mkdir -p mnt1/team/{live,archive}
echo secret >mnt1/secret
echo one >mnt1/team/archive/1

# Links within the directory are followed. `stat` shows the last link itself.
ln -s ../archive/1 mnt1/team/live/cert
ln -s live mnt1/team/current
is one keelfs read /current/cert
is cert keelfs ls /current/
says link keelfs stat /current/cert
keelfs txn --read /current/cert=a
is one cat a
keelfs cp :/current/cert b
is one cat b

# A local target that is a link to a directory receives the entries of a directory, as with cp(1).
mkdir real
ln -s real alias
keelfs cp -r :/archive/. alias
is one cat real/1

# Other links are refused.
ln -s ../secret mnt1/team/up
refused 'out of the tree' keelfs read /up
ln -s /archive/1 mnt1/team/absolute
refused 'out of the tree' keelfs read /absolute
ln -s loop mnt1/team/loop
refused circle keelfs read /loop

# `watch` suggests the right path, instead of a path through a link or a mount point.
keelfs watch /current/new 2>link.log &
pids+=($!)
keelfs watch "$PWD/mnt1/team/live" 2>mount.log &
pids+=($!)
soon grep 'watch /live/new' link.log
soon grep 'mean /live' mount.log
