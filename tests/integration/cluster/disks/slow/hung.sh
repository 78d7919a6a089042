# The leader's disk hangs, and no successor could win without the leader's vote.
keelfs cluster kill 3
echo line >>mnt1/logs/log
delay_syncs "$(nodes_as leader)" 600s
refused 'cannot write' keelfs write /logs/log --timeout 1s </dev/null
soon grep -rqI 'disk hangs' cluster
for _ in {1..10}; do
    is page cat mnt2/site/index
    sleep 0.5
done
