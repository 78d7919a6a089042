//! A lock has one holder, whatever programs are around it. Holds [L12].

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn a_write_that_waits_in_a_node_does_not_reach_the_next_holder() {
    script(
        &Cluster::start(3, []),
        r#"
        leader=$(keelfs status | awk '$4 == "leader" { print $1 }') && slow=$((leader % 3 + 1)) && near=at$leader far=at$slow
        export KEELFS_NODES=${!near}
        for end in KILL TERM; do
            mounted $end "${!far}" -o consistency=local; rm -f open go
            keelfs lock /l --ttl 3s -- sh -c "exec 3>$end/state; echo >&3; touch open; until [ -e go ]; do sleep 0.05; done; echo old >&3" &
            holder=$!; pids+=($holder); soon test -e open
            keelfs cluster kill $slow --signal STOP; touch go; sleep 0.5; kill -$end $holder
            printf '\nnew\n' | keelfs lock /l -- keelfs write /state
            keelfs cluster kill $slow --signal CONT; soon keelfs check; sleep 1; says new keelfs read /state
        done
    "#,
    );
}

#[test]
fn processes_in_other_sessions_end_with_the_lock_unless_they_are_daemons() {
    script(
        &Cluster::start(1, []),
        r#"
        keelfs lock /l -- setsid sh -c 'sleep 1; touch ended'; test -e ended
        echo 'sh -c "echo \$\$ >pid; exec sleep 300"; true' >job
        for end in 'kill -TERM' 'kill -KILL' 'pkill -KILL -P'; do
            rm -f pid; keelfs lock /l --ttl 6s -- setsid --fork --wait sh job & holder=$!; pids+=($holder)
            soon test -s pid; $end $holder
            keelfs lock /l --wait 100 -- sh -c '! grep -s sleeping /proc/$(cat pid)/status'
        done
        rm pid; timeout 100 keelfs lock /l -- setsid --fork sh job >/dev/null 2>&1; soon test -s pid; kill $(cat pid)
    "#,
    );
}

#[test]
fn a_signal_for_a_reload_does_not_reach_the_workers() {
    script(
        &Cluster::start(1, []),
        r#"
        keelfs lock /l -- sh -c 'trap "touch reloaded" HUP; sleep 300 & echo $! >worker; wait; wait' & holder=$!; pids+=($holder)
        soon test -s worker; kill -HUP $holder; soon test -e reloaded; sleep 0.5
        kill $(cat worker); wait $holder
    "#,
    );
}

#[test]
fn a_restore_ends_the_holders_of_replaced_files_and_revives_no_published_file() {
    script(
        &Cluster::start(1, [1]),
        r#"
        mkdir mnt1/services
        keelfs lock /l --publish /services/a=here -- sh -c 'trap "sleep 1; echo first >>order; exit" TERM; touch up; sleep 300 & wait' 2>log &
        first=$!; pids+=($first); soon test -e up
        keelfs lock /l -- sh -c 'echo second >>order' & second=$!; pids+=($second); soon says wait keelfs locks
        head -c 3M /dev/urandom >large; ln mnt1/l mnt1/link; keelfs write /l large; cmp large mnt1/link
        echo more >>large; keelfs write /large large; keelfs cp :/large :/l; cmp large mnt1/link
        keelfs backup /services | keelfs restore - /services --replace; soon is here cat mnt1/services/a; [ ! -e order ]
        keelfs backup | keelfs restore - / --replace
        wait $second; wait $first || [ $? = 5 ]; grep 'removed, moved or replaced' log
        is 'first second' xargs <order; is '' ls mnt1/services
    "#,
    );
}

#[test]
fn a_prompt_gets_its_answer_in_an_interactive_shell() {
    script(
        &Cluster::start(1, []),
        r#"
        echo 'touch asks; read -r answer; echo "$answer" >answer' >ask; mkfifo keys
        HISTFILE= timeout 500 python3 -c 'import pty; pty.spawn(["bash", "--norc", "-i"])' <keys >screen & pids+=($!); exec 3>keys
        answered() { rm -f asks answer; echo "$1" >&3; soon test -e asks; sleep 1; printf "${2-}" >&3; sleep 1; echo yes >&3; soon is yes cat answer; }
        answered 'keelfs lock /a -- sh ask &' 'fg\n'
        answered 'keelfs lock /a -- timeout 200 sh ask'
        answered 'keelfs lock /a -- keelfs lock /b -- sh ask'
        answered 'keelfs lock /a -- sh ask' '\032'
    "#,
    );
}
