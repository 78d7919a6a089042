# Node 3 is full, and has used up its reserve. It votes, but could not store the first entry of a successor.
dd if=/dev/zero of=mnt1/logs/log bs=1M count=140
soon says 'node 3: its disk is full' keelfs status
leader=$(nodes_as leader)
test "$leader" != 3

delay_syncs "$leader" 600s
refused 'cannot write' keelfs write /logs/log --timeout 1s </dev/null
soon grep -rqI 'disk hangs' cluster
for _ in {1..10}; do
    is page keelfs read /site/index --timeout 10s
    sleep 0.5
done
is "$leader" nodes_as leader
says "node $leader: its disk hangs" keelfs status
