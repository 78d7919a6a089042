# Until its process has ended, a node may write to its directory. No other process must get the lock earlier.
# needs: root strace

keelfs init --data data --address "$NODE2"
served node --data data
node=$!
soon keelfs write /file /dev/null --node "$NODE2"

strace -qq -o calls -p "$node" -e trace=exit_group -e inject=exit_group:delay_enter=600s &
tracer=$!
pids+=("$tracer")
soon grep -q 'TracerPid:.[1-9]' "/proc/$node/status"
kill "$node"
soon grep -q exit_group calls
refused "$node" keelfs backup --data data --to saved.tar

kill -KILL "$tracer"
wait "$node"
keelfs backup --data data --to saved.tar
