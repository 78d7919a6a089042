# docs/migration.md: this prepares a machine with keelfs and GlusterFS. The checks run there, and are in files/migrate.sh.
# shellcheck shell=bash
# shellcheck disable=SC2029 # the commands for ssh are put together here

nodes 1

# A volume of GlusterFS with one brick, mounted at /srv/old.
mkdir -p keel1/{etc/glusterfs,log/glusterfs,srv/old}
cat >keel1/etc/glusterfs/glusterd.vol <<'END'
volume management
    type mgmt/glusterd
    option working-directory /var/lib/glusterd
    option transport-type socket
end-volume
END
ssh keel1 glusterd
ssh keel1 gluster volume create old 10.78.0.1:/srv/brick force
ssh keel1 gluster volume start old
ssh keel1 glusterfs --acl --volfile-server 10.78.0.1 --volfile-id old /srv/old

ssh keel1 env MACHINES="$MACHINES" bash "$MACHINES/guides/files/migrate.sh"
