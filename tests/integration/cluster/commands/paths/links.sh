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

# `watch` refuses a path that can get no events, and suggests the right one.
watches() { timeout 300 keelfs watch "$@"; }
refused 'watch /live/new' watches /current/new
refused 'watch /live/cert' watches /current/cert --since 0
refused 'watch /live' watches /current/
refused 'out of the tree' watches /up/new
refused 'mean /live' watches "$PWD/mnt1/team/live"
refused 'not a directory' watches /archive/1/new
refused 'no events' watches /.snapshots/s/live

# A link itself has events.
says /current head -n 1 <(keelfs watch /current --initial)
