//! What a tired administrator types destroys nothing, and is understood if it has one meaning.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn a_restore_deletes_only_what_was_meant() {
    script(
        &Cluster::start(1, [1]),
        r#"
        mkdir -p mnt1/projects/web mnt1/payroll; echo plan >mnt1/projects/web/plan; echo march >mnt1/payroll/march
        keelfs backup /projects/web --to web.tar; tar -cf other.tar -C mnt1/projects .
        refused 'keelfs restore web.tar /projects/web --replace' keelfs restore web.tar --replace
        refused 'keelfs restore web.tar /projects/web --replace' keelfs restore web.tar / --replace
        refused 'keelfs restore web.tar /projects/web --replace' keelfs restore web.tar /projects --replace
        refused 'no backup of the whole tree' keelfs restore other.tar --replace
        refused 'no files' keelfs restore /dev/zero /payroll --replace
        keelfs restore web.tar /projects --replace --force
        is 'march plan' sh -c 'cat mnt1/payroll/march mnt1/projects/plan | xargs'
        keelfs backup --to full.tar; keelfs restore full.tar --replace
        is 'payroll projects' sh -c 'ls -A mnt1 | xargs'
    "#,
    );
}

#[test]
fn a_backup_replaces_only_a_file_and_is_private() {
    script(
        &Cluster::start(1, []),
        r#"
        umask 022; echo x | keelfs write /x
        echo old >full.tar.part; entry=$(keelfs backup --to full.tar); is 600 stat -c %a full.tar
        refused 'a backup which it continues' keelfs backup --since "$entry" --to full.tar
        echo y | keelfs write /x; keelfs backup --since full.tar --to 1.tar; echo x | keelfs write /x
        for to in full.tar 1.tar; do refused 'a backup which it continues' keelfs backup --since 1.tar --to $to; done
        mknod null c 1 3; keelfs backup --to null; [ -c null ]
        mkfifo pipe; cat pipe >piped & keelfs backup --to pipe; wait $!; [ -p pipe ]
        keelfs backup --to - >dash; [ ! -e ./- ]
        keelfs backup --to /dev/stdout >standard
        touch linked; ln -s linked link; keelfs backup --to link; [ -L link ]
        for archive in full.tar piped dash standard linked; do keelfs restore $archive /$archive; is x keelfs read /$archive/x; done
        refused 'is a directory' keelfs backup --to .
        refused 'cannot compress with bzip2' keelfs backup --to full.tar.bz2
    "#,
    );
}

#[test]
fn other_commands_replace_nothing_by_surprise() {
    script(
        &Cluster::start(1, []),
        r#"
        mkdir a b; echo a >a/x; echo b >b/x; keelfs mkdir /d
        refused 'the same name' keelfs cp a/x b/x :/d
        keelfs cp a/x :/one; keelfs cp b/x :/two
        refused 'that is no directory' keelfs mv /one /two/
        refused 'that is no directory' keelfs mv /one /missing/
        is b keelfs read /two; keelfs mv /one /d/; keelfs mv /d /e/; is a keelfs read /e/one
        keelfs generate new/files; echo '# mine' >new/files/keelfs.toml
        says keelfs.toml.new keelfs generate new/files; is '# mine' cat new/files/keelfs.toml
    "#,
    );
}

#[test]
fn the_log_of_a_mount_says_why_a_value_was_refused() {
    script(
        &Cluster::start(1, [1]),
        r#"
        echo keep >mnt1/file
        for value in 20271225 3600 "$(date +%s)000" "$(date -u +%F)"; do
            refused 'Invalid argument' set_attribute expires "$value" mnt1/file
            soon grep -q "cannot set user.keelfs.expires to \"$value\": use a future date" cluster/mount-1.log
        done
        set_attribute expires 2100-01-01 mnt1/file; is 4102444800 attribute expires mnt1/file
        KEELFS_NODES="$at5, $at1" is keep keelfs read /file
    "#,
    );
}

#[test]
fn the_subcommands_of_a_node_read_its_settings() {
    script(
        &Cluster::start(1, []),
        r#"
        keelfs keys create authority; keelfs keys node authority keys
        for n in 2 3; do at=at$n; printf 'data = "%s"\ntls = "%s"\nlisten = "%s"\n' "$PWD/n$n" "$PWD/keys" "${!at}" >$n.toml; done
        echo "cs733-listen = \"localhost:${at4#*:}\"" >>2.toml
        says 'keelfs serve --config 2.toml' keelfs init --config 2.toml; served two --config 2.toml
        keelfs join --config 3.toml --node "$at2"; served three --config 3.toml
        grep 'cs733 protocol checks neither keys nor permissions' two.log
        soon sh -c "keelfs member list --node $at2 --tls keys | grep -E '$at3 +voter'"
        { keelfs doctor --config 3.toml --node "$at2" || true; } >doctor; grep "in $PWD/keys are private" doctor; grep "$PWD/n3" doctor
        keelfs leave --config 3.toml
        kill "${pids[0]}"; wait "${pids[0]}"; says 'node 1 of' keelfs recover --config 2.toml --dry-run

        printf -- '-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n' >keys/key.pem
        refused 'key.pem is encrypted' keelfs serve --config 2.toml
    "#,
    );
}

/// Addresses in 192.0.2.0/24 are for examples: the namespace has no route there.
#[test]
fn a_node_can_be_prepared_for_another_machine() {
    script(
        &Cluster::start(1, []),
        r#"
        export -f says refused
        unshare --net --pid --fork --kill-child --mount-proc bash -euxc '
            ip link set lo up; unset KEELFS_NODES; keelfs cluster start --dir own --nodes 1 --no-mount
            says "Move the data directory" keelfs join --dir own --data far --address 192.0.2.7; [ -e far/identity.toml ]
            refused "cannot look up" keelfs join --dir own --data wrong --address nobody.invalid
            refused "no node can listen" keelfs join --dir own --data wrong --address 224.0.0.1; [ ! -e wrong ]'
    "#,
    );
}
