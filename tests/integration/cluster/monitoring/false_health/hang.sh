# The process of a node's mount is stopped, which stands for a hang.
# needs: root mounts

export KEELFS_NODES=$NODE2
keelfs init --data data --address "$NODE2"
served node --data data --mount "$PWD/mnt"
mounts+=("$PWD/mnt")
keelfs status --wait
mount=$(sed -n 's/.* mounting .*, by process //p' node.log)
# A test that fails must not leave the process stopped.
trap 'kill -CONT "$mount" || true; end_mounts_and_processes' EXIT

flock mnt/lock sleep 600 &
pids+=($!)
soon says /lock keelfs locks
soon says healthy keelfs status --check
kill -STOP "$mount"

soon refused 'no longer answers the cluster' keelfs status --check
has_said 'keelfs doctor'
exits_with 5 keelfs status --wait 0
# A waiter ends the session of the mount.
keelfs lock /lock -- true
refused 'no longer answers the cluster' keelfs status --check

echo waiting >mnt/file &
writer=$!
refused "run \`kill -CONT $mount\`" keelfs doctor --data data
keelfs umount --lazy "$PWD/mnt"
refused "run \`kill -CONT $mount\`" keelfs doctor --data data
kill -CONT "$mount"
soon exits_with 1 kill -0 "$writer"
