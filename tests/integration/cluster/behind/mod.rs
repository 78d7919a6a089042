//! The mount option `write-behind`, and the entries that ordinary programs need.

use crate::cluster::machines::RECIPES;
use crate::cluster::manual::{examples, page};
use crate::cluster::shell::script;
use crate::common::Cluster;

const FUNCTIONS: &str = r#"
    index() { keelfs write /index /dev/null; }
    # holding DIR: keeps the mount busy there, until the file `stop` exists. Line N of DIR/log is N.
    holding() {
        mkdir -p "$1"; rm -f stop
        (set +x; n=0; until [ -e stop ]; do echo $((++n)) >>"$1/log"; echo $n >>completed; done) &
        writer=$!; pids+=($!); soon test -s completed; soon says BORROWED keelfs sessions
    }
    process() { pgrep -f -- "mount .*$PWD/$1"; }
"#;

pub fn run(cluster: &Cluster, text: &str) {
    script(cluster, &format!("{FUNCTIONS}{text}"));
}

/// Holds [L10].
#[test]
fn locks_under_a_claim_need_no_entries() {
    run(
        &Cluster::start(1, [1]),
        r#"
        sqlite3 mnt1/db 'pragma journal_mode=wal; create table t(n)'; before=$(index)
        for n in $(seq 100); do echo "insert into t values($n); select count(*) from t;"; done >sql
        says 100 sqlite3 mnt1/db <sql; [ $(($(index) - before)) -lt 400 ]
    "#,
    );
}

#[test]
fn programs_need_few_entries_and_others_see_their_work_at_once() {
    run(
        &Cluster::start_with(3, [1], &["--tls"]),
        r#"
        export KEELFS_TLS=$PWD/cluster/keys/client
        mkdir -p mnt1/{all,team,sub} source/{a,b}; for n in $(seq 100); do seq $n >source/a/$n; ln -s $n source/b/$n; done
        ln source/a/1 source/a/link; truncate -s 1M source/a/2; setfattr -n user.a -v b source/a/3; tar --xattrs -cf tree.tar source
        keelfs keys client cluster/keys/authority key --path /team; set_attribute quota 1G mnt1/team
        mounted all $at2 -o write-behind; mounted team $at3 -o write-behind --tls key; mounted sub $at1:/sub -o write-behind,pages,notify
        for top in all/all team sub; do
            before=$(index) other=mnt1/${top#*/}
            tar --xattrs -xf tree.tar -C $top; tar -df tree.tar -C $other; [ $(($(index) - before)) -lt 450 ]
            cp -a $top/source $top/copy; keelfs backup /${top#*/}/copy --to copy.tar; tar -df copy.tar -C $other/copy; rm copy.tar
            chown -Rh 33 $top/copy; is '' find $other/copy ! -uid 33; diff -r --no-dereference source $other/copy
            for n in $(seq 9); do echo $n >$top/copy/new$n; done; exec 3<$top/copy/new9; rm -r $top/copy; is 9 cat <&3; exec 3<&-
            is source ls $other
        done
        # A holder elsewhere does not concern a limited key.
        mounted slow $at1 -o write-behind=1h; holding slow/d; pid=$(process slow); kill -STOP $pid
        keelfs backup / --tls key --to team.tar || true; kill -CONT $pid; touch stop; wait $writer; tar -df team.tar -C mnt1/team
    "#,
    );
}

#[test]
fn quotas_expiry_locks_and_versions_stay_exact() {
    run(
        &Cluster::start_with(1, [1], &["-o", "write-behind"]),
        r#"
        mounted other $at1; mkdir mnt1/{limited,d}; set_attribute quota 40M mnt1/limited
        refused quota dd if=/dev/zero of=mnt1/limited/f bs=64k count=1000; is $((40 << 20)) stat -c %s other/limited/f
        busy() { for n in $(seq 9); do echo $n >>"$1"; done; }
        busy mnt1/d/a; version=$(attribute version mnt1/d/a); is $version attribute version other/d/a
        busy mnt1/d/a; refused version keelfs cas /d/a $version /dev/null
        busy mnt1/d/b; flock mnt1/d/b sh -c '! flock -n other/d/b true'; flock other/d/b true
        set_attribute default-ttl 1 mnt1/d; busy mnt1/d/c; soon test ! -e mnt1/d/c
        refused dirsync keelfs mount $at1 mnt1 -o remount,sync; says 'mount again' keelfs mount $at1 other -o remount,write-behind
        refused 'consistency=strict' keelfs mount $at1 other -o write-behind,consistency=local
        keelfs umount other; keelfs cluster stop; keelfs log cluster/node-1 --json >entries; grep -q '"Changes".*"Append"' entries
    "#,
    );
}

#[test]
fn each_kind_of_client_sees_all_that_a_busy_mount_has_completed() {
    let cluster = Cluster::start(1, [1]);
    let text = r#"
        mounted behind $at1 -o write-behind
        mounted pages $at1 -o pages; mounted quorum $at1 -o consistency=quorum; mounted second $at1 -o write-behind
        keelfs watch / --since $(index) >events & pids+=($!)
        # sees COMMAND: it prints the file $d/log, which has just been borrowed.
        sees() {
            d=d$((++count)); holding behind/$d; least=$(wc -l <completed); eval "$1" >seen
            [ $(wc -l <seen) -ge $least ]; seq $(wc -l <seen) | cmp - seen
            touch stop; wait $writer; rm completed
        }
        count=0
        for mount in mnt1 pages quorum second; do sees 'cat $mount/$d/log'; done
        sees 'keelfs read /$d/log'
        sees 'keelfs txn --read /$d/log=copy >/dev/null; cat copy'
        sees 'keelfs backup /$d --to d.tar >/dev/null; tar -xOf d.tar --wildcards "*log"'
        sees 'keelfs lock /$d/log -- cat mnt1/$d/log'
        soon grep -P "close\t/$d/log" events
        # Changes of others come after the queued ones.
        busy() { for n in $(seq 20); do echo $n >behind/$d/$1$n; done; }
        busy a; keelfs txn --rm /$d/a20; [ ! -e behind/$d/a20 ]
        busy b; mv mnt1/$d mnt1/moved; is 20 cat behind/moved/b20; d=moved
        busy c; keelfs restore d.tar /$d --replace; is log ls behind/$d
        for n in $(seq 20); do echo value$n >behind/top; done; says value20 nc -N 127.0.0.1 $cs733 <<<$'read top\r'
    "#;
    run(&cluster, &format!("cs733={}{text}", cluster.cs733(1).1));
}

#[test]
fn the_recipe_records_a_job_only_when_its_files_are_durable() {
    let recipes = examples(&page(RECIPES), "sh");
    let job = recipes.iter().find(|it| it.text.contains("make-report")).expect("the cron job");
    let text = r#"
        mkdir mnt1/{locks,dies,lives}
        echo 'for n in $(seq 99); do echo $n >>$at/$at/report; done; [ $at = lives ] || kill -9 $pid' >bin/make-report
        chmod +x bin/make-report; export at pid
        at=dies; mounted $at $at1 -o write-behind; pid=$(process $at); refused 'sync: error' job; is '' cat mnt1/locks/report
        at=lives; mounted $at $at1 -o write-behind; job; [ -s mnt1/locks/report ]; seq 99 | cmp - mnt1/lives/report
    "#;
    run(&Cluster::start(1, [1]), &format!("job() {{\n{}\n}}{text}", job.text.replace("/srv/shared", "$at")));
}

/// Holds [D6].
#[test]
fn what_was_synced_survives_the_mount() {
    run(
        &Cluster::start(1, [1]),
        r#"
        mkdir mnt1/d
        for how in conv=fsync oflag=dsync; do
            name=${how#*=}; mounted $name $at1 -o write-behind=10s; pid=$(process $name)
            dd if=/dev/zero of=$name/d/$name bs=1k count=200 $how; kill -9 $pid
        done
        mounted copy $at1 -o write-behind=10s; head -c 1024 /dev/zero >copy/d/source
        python3 -c "if True:
            import os
            source, copy = os.open('copy/d/source', 0), os.open('copy/d/copy', os.O_WRONLY | os.O_CREAT | os.O_SYNC)
            for _ in range(200): os.copy_file_range(source, copy, 1024, 0)
            os.kill($(process copy), 9)"
        mounted last $at1 -o write-behind; dd if=/dev/zero of=last/d/last bs=1k count=200; keelfs umount last
        for name in fsync dsync copy last; do is 204800 stat -c %s mnt1/d/$name; done
    "#,
    );
}

/// Holds [D7].
#[test]
fn a_time_without_a_majority_loses_nothing() {
    run(
        &Cluster::start(3, []),
        r#"
        mounted a $at1,$at2,$at3 -o write-behind=10s,timeout=5min; holding a/d
        keelfs cluster kill 1; keelfs cluster kill 2; sleep 12; keelfs cluster restart 1; keelfs cluster restart 2
        touch stop; wait $writer; sync a; keelfs read /d/log | cmp - completed
    "#,
    );
}

#[test]
fn a_walk_borrows_ahead_only_within_its_tree() {
    run(&Cluster::start(1, [1]), include_str!("walks.sh"));
}

/// Holds [D7].
#[test]
fn a_large_file_arrives_whole_when_a_node_dies_with_requests_in_flight() {
    run(&Cluster::start(3, []), include_str!("stream.sh"));
}
