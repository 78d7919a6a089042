# A mount loses no queued change while the cluster has no majority.
# needs: mounts

mounted behind "$NODE1,$NODE2,$NODE3" -o write-behind=10s,timeout=5min
start_writer behind/d

# The outage lasts longer than the 10 seconds for which the mount may be silent.
keelfs cluster kill 1
keelfs cluster kill 2
sleep 12
keelfs cluster restart 1
keelfs cluster restart 2

# The cluster has every line.
stop_writer
keelfs sync behind
keelfs read /d/log | cmp - completed
