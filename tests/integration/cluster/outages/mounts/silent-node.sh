# A mount turns from a silent node to another node before a write times out.
# needs: mounts

# One try at a node may take longer than this timeout.
mounted away "$NODE1,$NODE2,$NODE3" -o soft,timeout=8s
exec 3>>away/log
echo before >&3
node=$(node_process 1)

# The node must continue even if the write fails, so the result is checked afterwards.
kill -STOP "$node"
echo after >&3 || touch failed
kill -CONT "$node"
test ! -e failed
is $'before\nafter' keelfs read /log
