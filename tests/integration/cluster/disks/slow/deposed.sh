# The former leader cannot store the new term, so it goes on calling itself the leader.
former=$(nodes_as leader)
delay_syncs "$former" 600s
echo line >>mnt1/logs/log
soon is "$former" nodes_as deposed
soon refused "node $former: its disk hangs" keelfs status --check
test "$(nodes_as leader | wc -l)" = 1
