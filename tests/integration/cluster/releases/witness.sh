# Node 2 was away while node 1 and the witness, node 3, stored files. Now node 1 is lost, so the files must come from the witness.

use_private_network
find_samples witness.tar.zst 6

for sample in "${SAMPLES[@]}"; do
    unpack "$sample/witness.tar.zst" node-2 node-3
    served data --data stored/node-2
    nodes=($!)
    served witness --data stored/node-3
    nodes+=($!)
    mounted "mnt-${sample##*/}" 127.0.0.1:23102 -o retry=5min,timeout=5min
    shows "$sample/witness.jsonl.xz" "mnt-${sample##*/}"
    unmounted "mnt-${sample##*/}"
    kill -KILL "${nodes[@]}"
    wait "${nodes[@]}" || true
done
