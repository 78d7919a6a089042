# Three nodes, each in a network of its own, with a cable to each other one. Some cables drop large packets, as with a wrong MTU.
# needs: root

owners=()
for node in 1 2 3; do
    private_network
    owners[node]=${IN_NETWORK[-1]}
    "${IN_NETWORK[@]}" ip address add "10.0.0.$node" dev lo
done

on() {
    nsenter --net --target "${owners[$1]}" "${@:2}"
}

# plug FROM TO: routes the packets of one node to another.
plug() {
    on "$1" ip link set "to$2" gso_max_segs 1 up
    on "$1" ip route add "10.0.0.$2" dev "to$2" src "10.0.0.$1"
}

cable() {
    on "$1" ip link add "to$2" type veth peer name "to$1" netns "${owners[$2]}"
    plug "$1" "$2"
    plug "$2" "$1"
}

# narrow FROM TO: the receiving end drops large packets, but still invites them.
narrow() {
    on "$2" ip route change "10.0.0.$1" dev "to$1" src "10.0.0.$2" advmss 1460
    on "$2" ip link set "to$1" mtu 1200
}

widen() {
    on "$2" ip link set "to$1" mtu 1500
}

serve() {
    nsenter --net --target "${owners[$1]}" keelfs serve --data "data$1" --insecure-no-tls 2>>"node$1.log" &
    pids+=($!)
}

cable 1 2
cable 1 3
cable 2 3
export KEELFS_NODES=10.0.0.1:7700
cluster=$(cat /proc/sys/kernel/random/uuid)
for node in 1 2 3; do
    keelfs init --data "data$node" --cluster "$cluster" --node "$node" --member 1=10.0.0.1:7700 --member 2=10.0.0.2:7700 \
        --member 3=10.0.0.3:7700
    serve "$node"
done
soon says 'healthy; 1 more node may fail' on 1 keelfs status --check
soon on 1 keelfs member lead 1

# The leader notices nothing of a link between its followers.
narrow 2 3
soon refused 'node 2: its link to node 3 is down, or drops large packets' on 1 keelfs status --check
has_said 'ping -M do -s 1472 10.0.0.3'
has_said 'the next failure of a node stops the cluster'
refused 'the link from node 2 to node 3 is down' on 1 keelfs member remove 1
widen 2 3

# A follower lacks one small file.
narrow 1 3
head -c 20K /dev/urandom | on 1 keelfs write /photo
soon refused 'node 3: it is behind the leader' on 1 keelfs status --check
has_said 'MTU'
has_said 'the next failure of a node stops the cluster'
widen 1 3
soon says 'healthy; 1 more node may fail' on 1 keelfs status --check
