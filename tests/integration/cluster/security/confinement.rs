//! Neither a mount option nor an attribute lets a program do more than the kernel would.

use crate::cluster::shell::script;
use crate::common::Cluster;

#[test]
fn a_read_only_mount_with_notify_is_read_only_through_a_bind_mount() {
    script(
        &Cluster::start(1, [1]),
        r#"
        echo good >mnt1/f; mounted ro "$at1" -o ro,notify; mkdir bind
        for change in 'echo x >f' 'rm f' 'mv f g' 'ln f g' 'chmod 0 f' 'mkdir d' ': >g' 'setfattr -n user.keelfs.ttl -v 1 f'; do
            refused Read-only unshare -m sh -ec "mount --bind ro bind; mount -o remount,bind,rw bind; cd bind; $change"
        done
        keelfs mount "$at1" ro -o remount,rw; echo more >>ro/f
    "#,
    );
}

#[test]
fn an_attribute_allows_no_more_than_the_system_call() {
    script(
        &Cluster::start(1, [1]),
        r#"
        mkdir -p mnt1/app/conf mnt1/other/conf; mkdir -m 1777 mnt1/tmp; touch mnt1/tmp/f; chown -R 1234 mnt1/tmp
        move() { unshare -m sh -ec 'mount --bind -o ro mnt1/app/conf mnt1/app/conf; setfattr -n user.keelfs.txn -v "$0" $1' '[{"mv":"conf","to":"moved"}]' "$1"; }
        refused busy move mnt1/app; move mnt1/other
        for name in user.keelfs.txn keelfs.txn; do
            refused 'not permitted' setpriv --bounding-set -all --inh-caps -all setfattr -n $name -v '[{"rm":"f"}]' mnt1/tmp
        done
        mounted plain "$at1" -o ro_attributes; attribute version plain/tmp/f; setfattr -n user.a -v b plain/tmp/f
        refused 'not permitted' set_attribute ttl 1 plain/tmp/f; refused 'not permitted' set_attribute txn '[{"rm":"f"}]' plain/tmp
        set_attribute txn '[{"rm":"f"}]' mnt1/tmp
    "#,
    );
}
