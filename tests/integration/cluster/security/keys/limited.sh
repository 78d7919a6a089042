# The subcommands work with a key that is limited to /teams/a, and show that directory as the root.
# needs: root mounts

keelfs keys client cluster/keys/authority team --path /teams/a
export KEELFS_TLS=$PWD/team

# The key shows the health of the cluster, even before its directory exists.
says 'healthy; 1 more node may fail' keelfs status
says 'healthy; 1 more node may fail' keelfs top

# The subcommands for files and quotas work. A check of the whole cluster is refused.
mkdir -p mnt1/teams/a/logs mnt1/other/a
echo other >mnt1/other/a/file
set_attribute quota 4M mnt1/teams/a
head -c 3M /dev/urandom >data
keelfs cp data :/data
keelfs stat /data
keelfs ttl /data 1h
keelfs mv /data /logs
refused 'scoped to a directory' keelfs check
quota_path=$(keelfs quota | awk 'NR == 2 { print $1 }')
test "$quota_path" = /

# A backup covers the key's directory, and is not mistaken for a backup of the whole tree.
keelfs backup --to team.tar
is './ ./logs/ ./logs/data' on_one_line tar -tf team.tar
keelfs restore team.tar --replace
cmp data mnt1/teams/a/logs/data
refused 'more than a quota' keelfs restore team.tar /second
refused 'only /teams/a' keelfs restore team.tar --replace --tls cluster/keys/client

# An open file stays readable after it was removed within the key's directory.
mounted own "$NODE1"
echo first >mnt1/teams/a/logs/log
exec 3<own/logs/log
read -r _ <&3
echo last >>mnt1/teams/a/logs/log
rm -r mnt1/teams/a/logs
sleep 3
is last cat <&3

# An open file becomes stale if it was moved outside before its removal.
echo first >mnt1/teams/a/file
exec 3<own/file
mv mnt1/teams/a/file mnt1/out
echo secret >>mnt1/out
rm mnt1/out
refused 'Stale file handle' cat <&3
exec 3<&-

# An incremental backup notices that another directory has taken the key's path.
mv mnt1/teams mnt1/former
mv mnt1/other mnt1/teams
keelfs backup --since team.tar --to more.tar
keelfs restore team.tar /copy --then more.tar
is other keelfs read /copy/file
