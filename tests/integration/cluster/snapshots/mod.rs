//! Snapshots, with the programs that people use on them. Random trees go through them in [`super::trees`].

use crate::cluster::behind::run;
use crate::common::{Cluster, PATIENCE};
use keelfs::client::{Client, DifferenceKind, ErrorKind, RestoreOptions};

/// Holds [S2].
#[test]
fn programs_read_snapshots_with_every_mount_option_and_never_enter_them() {
    run(
        &Cluster::start(3, [1]),
        r#"
        mkdir -p source/{sub,many}; seq 400000 >source/large; ln source/large source/sub/link; ln -s large source/symlink
        touch source/many/{1..300}; setfattr -n user.a -v b source/large; cp /bin/true source; sqlite3 source/db 'create table t as select 7'
        tar --xattrs -cf tree.tar -C source .; n=0
        for options in rw pages,notify,write-behind consistency=local consistency=quorum,memory=1M; do
            m=m$((++n)); mounted $m $at2 -o $options; keelfs restore tree.tar /$n; soon test -e $m/$n; [ ! -e $m/$n/.snapshots ]
            keelfs snapshot create s; old=$m/$n/.snapshots/s; soon test -e $old; exec 3<$old/large
            is '' find $m -name .snapshots; is s ls $m/$n/sub/.snapshots; cmp $old/sub/link $m/$n/sub/.snapshots/s/link
            echo new >$m/$n/large; rm -r $m/$n/{sub,db}; is '' rsync -naicHX --delete source/ $old; $old/true; df $old
            is 7 sqlite3 $old/db 'select * from t'; flock -s $old/large true; cp $old/large $m/$n/copy; cmp source/large mnt1/$n/copy
            for change in 'touch new' 'touch large' 'rm large' 'mkdir new' 'mv large new' 'chmod 0 .' 'truncate -s0 large' \
                'setfattr -n user.a large' 'flock large true' 'rmdir ../s'; do refused Read-only env -C $old $change; done
            keelfs snapshot delete s; soon test ! -e $old; soon refused Stale wc -l <&3; exec 3<&-; keelfs umount $m
        done
        keelfs check
    "#,
    );
}

/// Holds [S2].
#[test]
fn programs_still_create_an_entry_of_that_name() {
    run(
        &Cluster::start(1, [1]),
        r#"
        chmod 755 .; mkdir -p source/.snapshots; echo real >source/.snapshots/f; tar -cf tree.tar -C source .snapshots; s=$PWD/source
        ways=('mkdir .snapshots; echo real >.snapshots/f' "cp -r $s/.snapshots ." "rsync -rlpt $s/.snapshots ." "tar -xf $PWD/tree.tar"
            "ln -sT $s/.snapshots .snapshots" "cp -r $s/.snapshots new; mv new .snapshots" "rsync -r $s/.snapshots ."
            "echo >.snapshots; rm .snapshots; test -d .snapshots || mkdir .snapshots; echo real >.snapshots/f")
        mkdir -m 755 mnt1/{0,1}-{0..7}; chown 1 mnt1/1-*; mkdir -m 777 mnt1/2-{0..7}; keelfs snapshot create s
        for user in 0 1 2; do for n in {0..7}; do
            d=mnt1/$user-$n; is s ls $d/.snapshots; setpriv --reuid $user env -C $d sh -ec "${ways[n]}"
            is .snapshots ls -A $d; is real cat $d/.snapshots/f; rm -r $d/.snapshots; is s ls $d/.snapshots
        done; done
    "#,
    );
}

/// Holds [S3], [E1].
#[test]
fn nobody_reads_through_a_snapshot_what_is_not_theirs() {
    run(
        &Cluster::start_with(1, [1], &["--tls"]),
        r#"
        export KEELFS_TLS=$PWD/cluster/keys/client; chmod 755 .; as() { setpriv --reuid $1 --regid $1 --clear-groups "${@:2}"; }
        mkdir mnt1/{home,team,outside}; chown 1 mnt1/home; for d in home team outside; do echo $d >mnt1/$d/f; done
        echo secret | keelfs write /team/token --ttl 1h; install -m 6755 /bin/true mnt1/program; mknod mnt1/device c 1 3
        setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 mnt1/program
        keelfs snapshot create s; chmod 600 mnt1/home/f; keelfs ttl /team/token 1ms || true; soon test ! -e mnt1/team/token
        is 755 stat -c %a mnt1/.snapshots/s/program; is '' getfattr -m- mnt1/.snapshots/s/program; [ ! -e mnt1/.snapshots/s/device ]
        is f ls mnt1/team/.snapshots/s; refused 'no such' keelfs snapshot restore s /team/token; refused neither keelfs history /team/token

        keelfs ttl /home/f 1h; keelfs snapshot create gap; keelfs ttl /home/f 0; is 3 wc -l < <(keelfs history /home/f); keelfs snapshot delete gap

        # A restore that waits for the rest of its archive.
        mkdir mnt1/saved; echo secret | keelfs write /saved/token --ttl 1h; seq 999999 >mnt1/saved/large; keelfs backup /saved --to saved.tar
        { head -c 5M saved.tar; soon grep -rq secret mnt1 --exclude-dir saved; keelfs snapshot create during >&2; } | refused '' keelfs restore - /again
        says large find mnt1/.snapshots/during/.keelfs-*; is '' find mnt1/.snapshots -name token; keelfs snapshot delete during

        is home as 1 cat mnt1/home/.snapshots/s/f; refused denied as 2 cat mnt1/{home/.snapshots/s,.snapshots/s/home}/f
        chown 2 mnt1/home; refused denied as 1 cat mnt1/home/.snapshots/s/f
        mounted all $at1 -o snapshots=all; is home as 3 cat all/home/.snapshots/s/f
        mounted off $at1 -o snapshots=off; [ ! -e off/.snapshots ]

        keelfs keys client cluster/keys/authority key --path /team; mounted team $at1 --tls key; mounted sub $at1:/team
        mv mnt1/outside mnt1/team/moved; rm mnt1/team/f; is s ls mnt1/team/moved/.snapshots
        for m in team sub; do is f ls $m/.snapshots/s; is team cat $m/.snapshots/s/f; [ ! -e $m/moved/.snapshots ]; done
        is $'removed\t/f\ncreated\t/moved' keelfs snapshot diff s --tls key
        for command in 'create t' 'delete s' 'schedule h --every 1h --keep 1' 'limit 1'; do refused 'not limited' keelfs snapshot $command --tls key; done
        keelfs snapshot restore s / --replace --tls key; is f ls mnt1/team; keelfs backup --snapshot s --tls key | is $'./\n./f' tar -t
        rm -r mnt1/team; mkdir mnt1/team; is 'no snapshots' keelfs snapshot list --tls key; [ ! -e team/.snapshots ]; [ ! -e sub/.snapshots ]
    "#,
    );
}

#[test]
fn a_restore_undoes_what_diff_shows_and_respects_quotas_locks_and_watchers() {
    run(
        &Cluster::start_with(1, [1], &["-o", "notify"]),
        r#"
        mkdir -p mnt1/q/app/d; cd mnt1/q/app; for f in edited saved gone mode d/{same,inner} lock; do echo $f >$f; done; seq 200000 >large; cd -
        set_attribute quota 2M mnt1/q; index=$(keelfs snapshot create s); is '' keelfs snapshot diff s
        (cd mnt1/q/app; echo >>edited; sed -i s/a/b/ saved; rm gone; chmod 600 mode; mv d e; sed -i s/i/o/ e/inner; touch new)
        keelfs snapshot create t; keelfs snapshot diff s t | sed 's,/q/app/,,g' | xargs >changes
        is 'renamed e d modified e/inner modified edited removed gone modified mode created new modified saved' cat changes
        says /q/app/edited head -n 1 <(keelfs watch / --since $index)

        for path in /q/app /q/app/edited; do refused --replace keelfs snapshot restore s $path; done
        refused 'is a directory' keelfs snapshot restore s /q/app/gone --to /q --replace
        refused 'would be deleted' keelfs snapshot restore s /q/app --to / --replace
        keelfs backup --snapshot s --to s.tar; refused 'use --snapshot' keelfs backup --since s.tar --to more.tar
        for path in /q/app /q/app/large; do refused quota keelfs snapshot restore s $path --to /q/copy; done
        for name in '' a/b .. ' s' $'a\nb' $(printf %0256d 0); do refused 'choose a file name' keelfs snapshot create "$name"; done
        refused exists keelfs snapshot create s; refused 'none of this name' keelfs snapshot delete u; is '' keelfs snapshot diff t

        inotifywait -m mnt1/q/app >events 2>ready & pids+=($!); soon grep established ready
        touch mnt1/q/app/large
        written=$(keelfs metrics | grep ^keelfs_written); keelfs snapshot restore s /q/app/large --replace; soon grep 'MOVED_TO large' events
        keelfs lock /q/app/lock --ttl 10s -- sh -c 'touch held; sleep 600' & holder=$!; pids+=($!); soon test -e held
        keelfs snapshot restore s /q/app --replace; is '' keelfs snapshot diff s; says "$written" keelfs metrics
        code=0; wait $holder || code=$?; [ $code = 5 ]; soon grep 'CREATE gone' events

        refused 'mean /q/app/gone?' keelfs history $PWD/mnt1/q/app/gone

        keelfs doctor >said || true; grep 'no schedule' said; says 'the newest is t' keelfs status
        keelfs snapshot limit 1; refused 'limit of memory' keelfs snapshot create u
        keelfs snapshot schedule often --every 1s --keep 1; soon says 'fails: often' keelfs status; refused 'fails: often' keelfs doctor
        keelfs snapshot limit 1G; soon says 'the newest is often-2' keelfs status
    "#,
    );
}

/// Holds [B4].
#[test]
fn a_rollback_leaves_alone_what_has_not_changed() {
    run(&Cluster::start_with(1, [1], &["-o", "notify"]), include_str!("rollback.sh"));
}

#[test]
fn history_read_and_restore_follow_links_alike() {
    run(&Cluster::start(1, [1]), include_str!("links.sh"));
}

/// Holds [S3].
#[test]
fn the_past_opens_to_nobody_by_a_move_or_a_chmod() {
    run(&Cluster::start(1, [1]), include_str!("access.sh"));
}

/// Holds [S1].
#[test]
fn a_snapshot_has_queued_changes_and_outlives_all_nodes() {
    run(
        &Cluster::start_with(1, [1], &["-o", "write-behind"]),
        r#"
        holding mnt1/d
        for n in 1 2 3 4 5; do last=$(tail -n 1 completed); keelfs snapshot create $n; grep -x $last mnt1/d/.snapshots/$n/log; done
        touch stop; wait $writer; seq -f 'kept %g' 9999 >old; cp old mnt1; keelfs snapshot create s; rm mnt1/old; keelfs umount mnt1
        intact() { keelfs read /old --snapshot s | cmp - old; }
        # Enough entries and bytes for a purge of the log.
        mkdir many; (cd many; seq 6000 | xargs touch); tar -c many | keelfs restore - /many; head -c 140M /dev/zero | keelfs write /filler
        keelfs rm /filler; is_purged() { keelfs status --json | grep '"purged": [1-9]...'; }; soon is_purged
        keelfs cluster restart 1; intact; first=$(keelfs status --json | grep -oP '"pid": \K\d+')

        keelfs member replace 1 --data second --address $at2; served second --data second; export KEELFS_NODES=$at2
        soon test ! -e /proc/$first/exe; intact
        kill ${pids[-1]}; wait ${pids[-1]}; keelfs recover --data second --yes; served recovered --data second; intact
        keelfs join --data third --address $at3; served third --data third; soon says 'all 2 replicas' keelfs check
        IFS=: read -r file at _ < <(grep -Habo 'kept 5000' second/log/*.seg); printf X | dd of=$file bs=1 seek=$at conv=notrunc,fsync
        refused /.snapshots/s/old keelfs check --data; keelfs check --repair; keelfs check --data; intact
    "#,
    );
}

#[test]
fn the_library_reads_compares_and_restores() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can take snapshots");
    }
    let cluster = Cluster::start(1, []);
    let address = cluster.address(1);
    let program = async move {
        let client = Client::connect(&address).await?;
        let first = client.write("/f", "old").await?;
        client.create_snapshot("s").await?;
        let (second, snapshot) = (client.write("/f", "new").await?, client.snapshot("s").await?);
        assert_eq!(snapshot.diff(None).await?[0].kind, DifferenceKind::Modified);
        assert!(client.history("/f").await?.iter().map(|version| version.metadata.version()).eq([first, second]));
        let taken = snapshot.restore("/f", RestoreOptions::new()).await.unwrap_err();
        assert_eq!(taken.kind(), ErrorKind::AlreadyExists);
        assert!(taken.to_string().ends_with("delete it with RestoreOptions::replace"), "{taken}");
        snapshot.restore("/", RestoreOptions::new().replace(true)).await?;
        client.delete_snapshot("s").await?;
        assert_eq!(snapshot.read("/f").await.unwrap_err().kind(), ErrorKind::NotFound);
        client.read("/f").await
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    // In a task, so all these futures must be `Send`.
    let read = runtime.block_on(async { tokio::time::timeout(PATIENCE, tokio::spawn(program)).await });
    assert_eq!(read.expect("an end").expect("no panic").expect("no error").bytes, b"old");
}
