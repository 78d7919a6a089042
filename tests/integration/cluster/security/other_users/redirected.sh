unset KEELFS_NODES
umask 022

keelfs invite --authority cluster/keys/authority >invitation
keelfs invite --authority cluster/keys/authority --json >invitation.json
keelfs backup >all.tar
keelfs backup --to /dev/stdout >named.tar
keelfs status >report

# Only a regular file gets another mode.
mkfifo pipe
cat pipe >/dev/null &
keelfs backup >pipe
wait $!

keelfs cluster stop
keelfs log cluster/node-1 >entries

is '600 600 600 600 600' on_one_line stat -c %a invitation invitation.json all.tar named.tar entries
is '644 644' on_one_line stat -c %a report pipe
