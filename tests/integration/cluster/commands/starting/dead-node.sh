# The advice names the directory of the cluster, although `status` has only the address of a node.

directory=$PWD/cluster
mkdir elsewhere
cd elsewhere || exit

keelfs cluster kill 3 --dir "$directory"
soon says 'cluster restart 3 --dir' keelfs status
no_match replace said
follow 'restart the nodes that are down'

keelfs cluster kill 2 3 --dir "$directory"
refused 'cluster restart 2 3 --dir' keelfs status
says 'cluster restart 2 3 --dir' keelfs cluster status --dir "$directory"
says '1 node stopped' keelfs cluster stop --dir "$directory"
