//! After `keelfs recover`, there is one cluster. Holds [R1].

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn the_old_nodes_stop_and_clients_never_choose_them() {
    script(
        &Cluster::start(3, []),
        r#"
        echo old | keelfs write /file; entry=$(keelfs backup --to full.tar); keelfs check
        keelfs cluster kill 3; echo newer | keelfs write /file; keelfs cluster kill 2
        refused "node 1 at $at1 is running and has newer data" keelfs recover --data cluster/node-3 --yes
        keelfs cluster kill 1
        keelfs recover --data cluster/node-3 --yes; keelfs recover --data cluster/node-3 --yes

        # The old nodes do not reach the new cluster there.
        served apart --data cluster/node-3 --listen "$at4"; echo new | keelfs write /file --node "$at4"
        served one --data cluster/node-1; served two --data cluster/node-2; soon is newer keelfs read /file
        soon says 'has replaced cluster' keelfs read /file --node "$at1,$at2,$at4"; grep -x new said
        refused 'has replaced cluster' keelfs doctor --node "$at1,$at4"
        refused 'make a complete backup first' keelfs backup --since "$entry" --to more.tar --node "$at4"
        refused 'make a complete backup first' keelfs backup --since full.tar --to more.tar --node "$at4"
        keelfs init --data other --address "$at5"; served other --data other
        soon refused 'different clusters' keelfs ls / --node "$at4,$at5"

        kill "${pids[0]}"; wait "${pids[0]}"; served three --data cluster/node-3
        soon grep 'must not serve any more' one.log; soon grep 'must not serve any more' two.log
        code=0; wait "${pids[1]}" || code=$?; [ $code = 75 ]
        refused 'recovered already' keelfs recover --data cluster/node-1 --yes
        is new keelfs read /file --node "$at1,$at2,$at3"
        kill "${pids[4]}"; wait "${pids[4]}"
        refused 'must not serve any more' keelfs serve --data cluster/node-1
        keelfs recover --data cluster/node-1 --yes; served again --data cluster/node-1; is newer keelfs read /file
    "#,
    );
}

/// One of the founding nodes never starts.
#[test]
fn a_new_cluster_has_all_features_at_once() {
    script(
        &Cluster::start(1, []),
        r#"
        for n in 1 2; do
            keelfs init --data n$n --cluster 6f1c0fd0-6a3b-4c46-9f3c-0123456789ab --node $n --member 1="$at2" --member 2="$at3" --member 3="$at4"
            served n$n --data n$n
        done
        mounted new "$at3"; set_attribute quota 1G new
        says '; format ' keelfs status --node "$at2"
    "#,
    );
}
