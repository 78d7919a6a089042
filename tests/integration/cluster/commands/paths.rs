//! The subcommands read paths as `mv` and `rm` do, and give owners and modes as `cp` does.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn owners_and_modes_are_those_of_cp() {
    script(
        &Cluster::start(1, [1]),
        r#"
        same() { [ "$(getfacl -n "$1" | tail -n +2)" = "$(getfacl -n "$2" | tail -n +2)" ]; }
        echo secret >source; chmod 750 source
        for mask in 077 002; do (
            umask $mask; cp source copied; echo >piped; mkdir made; keelfs mkdir /d; same made mnt1/d
            keelfs write /d/a source; keelfs txn --write /d/b=source; same copied mnt1/d/a; same copied mnt1/d/b
            echo | keelfs write /d/c; echo | keelfs txn --write /d/d=-; same piped mnt1/d/c; same piped mnt1/d/d
            chmod 750 mnt1/d/a; keelfs txn --read /d/a=back; same copied back; rm -r copied piped made back mnt1/d
        ) done
        keelfs write /key source; touch oracle a b c; chown 33:34 oracle a b c; setfacl -m u:35:r,o::- oracle a b c; ln c link
        cp source oracle; keelfs txn --read /key=a --read /key=c; keelfs cp :/key b
        for copy in a b link; do same oracle $copy; cmp source $copy; done
        chmod 4750 oracle a; cp source oracle; keelfs cp :/key a; same oracle a
        mkdir acl mnt1/acl; setfacl -dm u:35:rwx,o::- acl mnt1/acl; chmod 666 source mnt1/key; cp source acl/oracle
        keelfs cp :/key acl/a; keelfs cp source :/acl/b; keelfs write /acl/c source; keelfs txn --write /acl/d=source
        for copy in acl/a mnt1/acl/{b,c,d}; do same acl/oracle $copy; done
        chmod 555 mnt1/acl; keelfs cp -r :/acl closed; is 555 stat -c %a closed; chmod 755 closed
        (keelfs cp :/key /dev/stdout; echo after) >>log; says after cat log
        ln -s missing dangling; refused 'no file' keelfs cp :/key dangling
        # Unlike with cp, an owner can renew a read-only copy, such as that of a key.
        touch own foreign; chmod 400 own foreign; chown 33 foreign; plain='setpriv --bounding-set=-all keelfs'
        $plain txn --read /key=own; $plain cp :/key own; cmp source own; is 400 stat -c %a own
        refused denied $plain cp :/key foreign
    "#,
    );
}

#[test]
fn a_path_that_may_mean_something_else_changes_nothing() {
    script(
        &Cluster::start(1, [1]),
        r#"
        mkdir mnt1/app; touch mnt1/config mnt1/app/config; ln -s app mnt1/link
        (cd mnt1/app; refused 'may mean' keelfs txn --rm ./config; refused 'may mean' keelfs lock /l --publish config=x -- true)
        for words in 'rm /config/' 'rm --recursive /link/' 'txn --rm /config/' 'mv /config/ /new' 'write /new/ /dev/null'; do
            refused 'not a directory' keelfs $words
        done
        refused 'no directory' keelfs txn --mv /config=/new/; refused dot keelfs rm --recursive /app/.
        for words in 'read /config/' 'stat /config/' 'cp :/config/ x' 'txn --if /link/config=0 --rm /config'; do
            refused 'not a directory' keelfs $words
        done
        ln -s config mnt1/own; refused 'same file' keelfs mv /own /config; refused 'same file' keelfs cp -r :/own :/config
        refused 'link to a directory' keelfs mv /config /link; rm mnt1/own
        ln -s "$(printf 'x%.0s' {1..300})" mnt1/odd; keelfs mv /odd /moved; rm mnt1/moved
        is 'app config link' sh -c 'ls mnt1 | xargs'
        (cd mnt1; keelfs txn --rm app/config); keelfs txn --rm config
    "#,
    );
}

#[test]
fn reading_follows_links_within_the_limit_of_the_key() {
    script(
        &Cluster::start_with(1, [1], &["--tls"]),
        r#"
        keelfs keys client cluster/keys/authority team --path /team; export KEELFS_TLS=$PWD/team
        mkdir -p mnt1/team/{live,archive}; echo secret >mnt1/secret; echo one >mnt1/team/archive/1
        (cd mnt1/team; ln -s ../archive/1 live/cert; ln -s live current; ln -s ../secret up; ln -s /archive/1 absolute; ln -s loop loop)
        is one keelfs read /current/cert; is cert keelfs ls /current/; says link keelfs stat /current/cert
        keelfs txn --read /current/cert=a; keelfs cp :/current/cert b; is one cat a; is one cat b
        refused 'out of the tree' keelfs read /up; refused 'out of the tree' keelfs read /absolute; refused circle keelfs read /loop
        keelfs watch /current/new 2>link & pids+=($!); keelfs watch "$PWD/mnt1/live" 2>mount & pids+=($!)
        soon grep 'watch /live/new' link; soon grep 'mean /live' mount
    "#,
    );
}
