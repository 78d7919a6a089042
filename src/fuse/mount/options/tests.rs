use super::lists::known;
use super::parse::{BadOption, split};
use super::settings::{MountOptions, Retry, SnapshotAccess};
use keelfs_proxy::Freshness;
use std::time::Duration;

fn parsed(text: &str) -> Result<MountOptions, BadOption> {
    let mut options = MountOptions::default();
    options.take(&split(text))?;
    Ok(options)
}

#[test]
fn options_are_applied() {
    let text = "ro,allow_other,allow_dev,allow_suid,noexec,nosymfollow,timeout=1m30s,consistency=local,memory=1M,pages,notify,max_write=64K,\
                 soft,nosharecache,snapshots=owner,restart,fsname=shared,bg,retry=3,metrics=127.0.0.1:9,metrics_password=/p,context=\"u:r:t:s0:c1,c2\"";
    let expected = MountOptions {
        write_behind: None,
        read_only_attributes: false,
        snapshots: SnapshotAccess::Owner,
        source: "shared".into(),
        allow_other: true,
        read_only: true,
        devices: true,
        setuid: true,
        execute: false,
        follow_links: false,
        labels: vec!["context=\"u:r:t:s0:c1,c2\"".into()],
        timeout: Duration::from_secs(90),
        hard: false,
        may_overlap: true,
        restart: true,
        freshness: Freshness::Nearest,
        memory_bytes: 1 << 20,
        pages: true,
        notify: true,
        write_bytes_max: 65536,
        retry: Retry { time: Some(Duration::from_secs(180)), background: Some(true), ..Retry::default() },
        metrics: Some(([127, 0, 0, 1], 9).into()),
        metrics_password: Some("/p".into()),
        without_effect: Vec::new(),
    };
    assert_eq!(parsed(text), Ok(expected));
    let restricted = parsed("nosuid,nodev,allow_suid,allow_dev").unwrap();
    assert!(!restricted.setuid && !restricted.devices);
    assert_eq!(parsed("soft,restart,hard,norestart"), Ok(MountOptions::default()), "the last word counts");
    assert_eq!(parsed("retry=90s").unwrap().retry.time, Some(Duration::from_secs(90)));
}

#[test]
fn common_options_of_fstab_are_ignored() {
    let text = "rw,dev,suid,exec,auto,nouser,async,fail,users,noauto,user=me,group,sync,dirsync,noatime,nodiratime,\
                 relatime,acl,user_xattr,hard,intr,x-systemd.automount,x-gvfs-show,comment=a note,nomand,defaults";
    assert_eq!(parsed(text), Ok(MountOptions::default()));
}

/// Examples from the manuals of ext4, NFS and FUSE.
#[test]
fn options_of_other_file_systems_are_accepted() {
    for (line, without_effect) in [
        ("defaults,errors=remount-ro,acl,user_xattr,data=ordered,usrjquota=aquota.user,jqfmt=vfsv1", 4),
        ("rw,hard,nointr,bg,rsize=1048576,wsize=1048576,vers=4.2,proto=tcp,timeo=600,retrans=2", 7),
        ("allow_root,auto_unmount,default_permissions,kernel_cache,reconnect,max_read=65536", 4),
        ("strictatime,mand,lazytime,iversion,silent,subtype=other", 3),
    ] {
        assert_eq!(parsed(line).unwrap().without_effect.len(), without_effect, "{line}");
    }
    let mut sloppy = MountOptions::default();
    sloppy.take_known(&["ro", "compress=zstd"]).unwrap();
    assert!(sloppy.read_only && sloppy.without_effect[0].0 == "compress=zstd");
    let (option, why) = parsed("strictatime").unwrap().without_effect.remove(0);
    assert!(option == "strictatime" && why.contains("access times"), "{why}");
}

#[test]
fn an_option_that_would_protect_nothing_is_refused_even_by_a_sloppy_mount() {
    for option in ["uid=1000", "gid=33", "umask=077", "fmask=177", "dmask=077", "sec=krb5p", "xprtsec=tls"] {
        let refused = MountOptions::default().take_known(&["ro", option]).unwrap_err();
        assert!(matches!(refused, BadOption::Refused { .. }) && refused.to_string().contains(option), "{refused}");
    }
}

#[test]
fn a_misspelt_option_is_refused_with_a_suggestion() {
    for (option, near) in [
        ("alow_other", "'allow_other'"),
        ("nofial", "'nofail'"),
        ("time_out=5", "'timeout'"),
        ("xyzzy", "use ro, noexec"),
        ("rw=1", "'rw'"),
    ] {
        let refused = parsed(&format!("ro,{option}")).unwrap_err();
        assert_eq!(refused, BadOption::Unknown { option: option.to_owned() });
        assert!(refused.to_string().contains(near), "{refused}");
    }
    for option in [
        "timeout=0",
        "timeout=2d",
        "consistency=maybe",
        "memory=9",
        "max_write=1",
        "retry=x",
        "fsname=",
        "timeout",
        "metrics=9",
    ] {
        let refused = parsed(option).unwrap_err();
        assert!(matches!(&refused, BadOption::Value { .. }) && refused.to_string().contains(option), "{refused}");
    }
}

#[test]
fn every_option_is_in_one_list_only() {
    let mut all: Vec<_> = known().collect();
    let count = all.len();
    all.sort();
    all.dedup();
    assert_eq!(all.len(), count);
}
