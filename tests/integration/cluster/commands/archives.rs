//! `keelfs restore` with archives of other programs, and together with quotas, mounts and signals.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn archives_of_other_programs_are_restored() {
    script(
        &Cluster::start(1, [1]),
        r#"
        list() { (cd "$1"; find . ! -type d -printf '%p %y %m %U %n %s %l %Ts\n' | sort; find . -type f -exec md5sum {} + | sort); }
        n=0
        same() { n=$((n + 1)); "$@" -cf $n.tar -C source .; keelfs restore $n.tar /$n; diff <(list source) <(list mnt1/$n); }
        mkdir -p source/d; echo a >source/d/a; ln source/d/a source/b; ln -s /nowhere source/link; chown 77 source/b
        same tar --format=v7
        long=source/$(printf 'x%.0s' {1..90}); mkdir $long; echo long >$long/${long#*/}; mkfifo source/fifo
        same tar --format=ustar
        echo longer >$long/${long#*/}$'\xff'${long#*/}; ln -s $long$long source/far; chown 3000000 source/fifo; touch -d 1960-01-01 source/b
        for piece in {1..40}; do echo $piece | dd of=source/holes bs=64K seek=$piece status=none; done; truncate -s 5M source/holes
        same tar --format=gnu --sparse --label=label --gzip
        same tar --format=oldgnu --sparse --zstd --listed-incremental=listing
        for version in 0.0 0.1 1.0; do same tar --format=pax --sparse-version=$version --xz; done
        same bsdtar --format=pax --options hdrcharset=BINARY
        for flag in gzip zstd; do { tar -c --$flag -C source .; head -c 999 /dev/zero; } | keelfs restore - /$flag; done
        for format in gnu pax; do
            level() { tar -c --format=$format --listed-incremental=$format.listing -C source .; }
            level | keelfs restore - /gzip --replace; level >increment
            refused 'files that the archive lacks' keelfs restore increment /gzip --replace
        done
        [ "$(du -k mnt1/$n/holes | cut -f1)" -lt 1000 ]

        setfacl -m u:root:r,u:4321:rw,d:g:root:x source/d; setfattr -n user.a -v 0x000aff source/b
        for program in 'tar --acls' 'tar --acls --xattrs' 'bsdtar --options hdrcharset=BINARY'; do
            same $program; diff <(cd source; getfacl -n d) <(cd mnt1/$n; getfacl -n d)
        done
        diff <(cd source; getfattr -d b) <(cd mnt1/$n; getfattr -d b)

        git init -q repository; echo code >repository/main; git -C repository add main
        git -C repository -c user.name=a -c user.email=a@example.org commit -qm first
        mkdir -m 750 mnt1/old; echo old >mnt1/old/file
        git -C repository archive --prefix=src/ HEAD | keelfs restore - /old --replace
        is 'src 750 code' sh -c '{ ls -A mnt1/old; stat -c %a mnt1/old; cat mnt1/old/src/main; } | xargs'
    "#,
    );
}

#[test]
fn no_member_leads_outside_and_a_bad_archive_changes_nothing() {
    script(
        &Cluster::start(1, [1]),
        r#"
        # pack NAME…: NAME=TEXT is a file, NAME>TARGET a symbolic link, NAME&TARGET a hard link, and NAME/ a directory.
        pack() { python3 -c '
import io, re, sys, tarfile
with tarfile.open("packed", "w") as archive:
    for name, kind, text in (re.match("(.*?)([=>&]|/$)(.*)", word).groups() for word in sys.argv[1:]):
        member = tarfile.TarInfo(name)
        member.type = {"=": b"0", "&": b"1", ">": b"2", "/": b"5"}[kind]
        member.size, member.linkname = (len(text), "") if kind == "=" else (0, text)
        archive.addfile(member, io.BytesIO(text.encode()))' "$@"; }
        echo secret >mnt1/secret
        pack a/b/c=1 z=1 a/b/d=2 'l&a/b/c' a/b/c=3 'z&z' /absolute=4 x=5 x/ x/y=6 e/ e/f=7 e=8 a/
        keelfs restore packed /good; is 32114681 sh -c 'cd mnt1/good; cat a/b/c a/b/d l z absolute x/y e l'
        bad() { refused "$1" keelfs restore "${2-packed}" /good --replace; }
        pack ../secret=x; bad "'..'"
        pack 'l&../secret'; bad "'..'"
        pack 'l&/secret'; bad 'no such file comes before it'
        pack 'l>..' l/secret=x; bad 'names below it'
        pack a=1 b=2
        for length in 100 512 1024 1100 2048; do head -c $length packed >cut; bad truncated cut; done
        for program in gzip zstd xz; do $program <packed | head -c -3 >cut; bad truncated cut; done
        cat packed packed >two; bad 'follows its end' two
        keelfs backup /good --to full.tar; cat full.tar packed >two; bad 'follows its end' two
        is 'good secret secret 3' sh -c '{ ls -A mnt1; cat mnt1/secret mnt1/good/a/b/c; } | xargs'
    "#,
    );
}

#[test]
fn quotas_judge_a_restore_by_its_result() {
    script(
        &Cluster::start(1, [1]),
        r#"
        mkdir -p mnt1/links mnt1/teams/a mnt1/teams/b; touch mnt1/links/0
        python3 -c 'import os; [os.link("mnt1/links/0", f"mnt1/links/{n}") for n in range(1, 1001)]'
        head -c 3M /dev/urandom >mnt1/teams/a/data; set_attribute quota 4M mnt1/teams; set_attribute quota 1M mnt1/teams/a
        keelfs backup /links | keelfs restore - /copy; is 1001 stat -c %h mnt1/copy/0
        keelfs backup /teams/a --to a.tar; keelfs backup /teams/a --since a.tar --to more.tar
        set_attribute quota 2M mnt1/teams/a
        says 'was 2097152, and is now that of the backup: 1048576' keelfs restore a.tar /teams/a --replace
        refused 'more than a quota' keelfs restore a.tar /teams/new
        refused 'more than a quota' keelfs restore a.tar /teams/new --then more.tar
        refused 'more than a quota' keelfs restore a.tar /teams/b --then more.tar
        is 'a b' sh -c '{ ls -A mnt1/teams; ls -A mnt1/teams/b; } | xargs'
        keelfs metrics >metrics; grep -x 'keelfs_quotas 2' metrics; grep -E '^keelfs_quota_fullest_ratio 3(\.0)?$' metrics
    "#,
    );
}

#[test]
fn a_mount_of_a_subdirectory_follows_its_path() {
    script(
        &Cluster::start(1, [1]),
        r#"
        mkdir -p mnt1/projects/web; echo good >mnt1/projects/web/page; keelfs backup --to full.tar
        mounted web "$at1:/projects/web"; exec 3<web; echo broken >web/page
        keelfs restore full.tar --replace; is good cat web/page
        rm -r mnt1/projects; keelfs restore full.tar --replace; is good cat web/page; exec 3<&-
        grep 'was replaced' web.log
        mv mnt1/projects mnt1/moved; is good cat web/page
        mkdir -p mnt1/projects/web; echo new >web/page; is new cat mnt1/projects/web/page
    "#,
    );
}

/// The archive stops in the middle of a file, and its pipe stays open.
#[test]
fn a_signal_ends_a_restore_that_waits_for_its_archive() {
    script(
        &Cluster::start(1, [1]),
        r#"
        head -c 4M /dev/urandom >mnt1/large; keelfs backup --to full.tar; mkfifo pipe
        keelfs restore pipe /copy 2>said & restore=$!; pids+=($restore)
        exec 3>pipe; head -c 3M full.tar >&3
        soon sh -c 'ls mnt1/.keelfs-restore-*/large'; kill $restore
        soon grep 'interrupted; /copy was not changed' said; is large ls -A mnt1
    "#,
    );
}

#[test]
fn a_limited_key_restores_beside_a_busy_program_while_a_node_is_killed() {
    script(
        &Cluster::start_with(3, [1], &["--tls"]),
        r#"
        keelfs keys client cluster/keys/authority team --path /teams/a; export KEELFS_NODES=$at1,$at2,$at3
        mkdir -p mnt1/teams/a/d; set_attribute quota 41M mnt1/teams/a; head -c 20M /dev/urandom >data
        cp data mnt1/teams/a/d/data; ln mnt1/teams/a/d/data mnt1/teams/a/d/link; echo old >mnt1/teams/a/d/note
        mounted idle "$KEELFS_NODES:/teams/a/d" --tls cluster/keys/client; mounted busy "$KEELFS_NODES:/" --tls team
        keelfs backup --to team.tar --tls team
        echo changed >idle/note; is changed cat idle/note; is 2 stat -c %h idle/link

        # The file is always there, and always whole.
        (set +x; until [ -e stop ]; do cat busy/d/note 2>&1 || true; done >seen) & reader=$!; pids+=($reader)
        sleep 15; mkfifo pipe; keelfs restore pipe / --replace --tls team & restorer=$!
        leader=$(keelfs status --tls cluster/keys/client | awk '$4 == "leader" { print $1 }')
        { head -c 10M team.tar; keelfs cluster kill "$leader" >&2; tail -c +$((10 * 1024 * 1024 + 1)) team.tar; } >pipe
        wait $restorer; is old cat busy/d/note; touch stop; wait $reader
        no_match -vx -e changed -e old seen; sed -n '/^old$/,$p' seen | no_match -x changed

        is old cat idle/note; is 2 stat -c %h idle/link; cmp data idle/link; is d ls -A mnt1/teams/a
        is $((41 * 1024 * 1024)) attribute quota mnt1/teams/a; refused 'quota exceeded' cp data idle/more
    "#,
    );
}

/// Small files are read ahead, and large ones in between.
#[test]
fn a_tree_of_small_and_large_files_is_saved_as_it_was_loaded() {
    script(
        &Cluster::start(1, []),
        r#"
        mkdir source; python3 -c '[open(f"source/{n}", "w").write("x" * (140000 if n % 23 == 0 else n)) for n in range(2000)]'
        tar -c -C source . | keelfs restore - /tree
        for round in 1 2 3; do keelfs backup /tree --timeout 20 --to saved.tar; done
        mkdir saved; tar -xf saved.tar -C saved; diff -r source saved
    "#,
    );
}

#[test]
fn odd_archives_are_restored_as_by_tar_or_refused_with_a_remedy() {
    script(
        &Cluster::start(1, [1]),
        r#"
        # Headers without data, although they state a size.
        pack() { python3 -c 'import sys, tarfile
for kind, name in zip(sys.argv[1::2], sys.argv[2::2]):
    member = tarfile.TarInfo(name); member.type, member.size = kind.encode(), name != "f"; sys.stdout.buffer.write(member.tobuf())
sys.stdout.buffer.write(bytes(1024))' "$@"; }
        pack 0 a/ 0 b/ 6 c 0 f | keelfs restore - /sized; is 'a b c f' sh -c 'ls mnt1/sized | xargs'
        pack 5 "$(printf 'directory/%.0s' {1..9000})" >deep; refused 'pack them too' keelfs restore deep /deep
        pack 0 f | xz --format=lzma >old; refused 'lzma -dc' keelfs restore old /old; is sized ls -A mnt1
        touch f; setfattr -n user.a -v value f
        for style in LIBARCHIVE ALL; do
            bsdtar -c --options xattrheader=$style f | keelfs restore - /$style; says '"value"' getfattr -d mnt1/$style/f
        done
    "#,
    );
}

#[test]
fn the_copy_of_an_ephemeral_directory_stays_until_it_is_empty() {
    script(
        &Cluster::start(1, [1]),
        r#"
        cd mnt1; mkdir -p d/{empty,used}; echo kept >d/used/lasting; touch d/{empty,used}/brief
        for name in d/{empty,used}{,/brief}; do set_attribute ephemeral session $name; done
        keelfs backup /d | keelfs restore - /copy; is lasting ls copy/used; soon is used ls copy
        is kept cat copy/used/lasting; rm copy/used/lasting; soon is '' ls copy
    "#,
    );
}
