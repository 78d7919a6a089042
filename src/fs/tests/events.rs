//! Events: a copy of the tree that follows them stays equal to the tree.

use super::*;
use keelfs_base::limits::{EVENT_NAMES_MAX, PATH_BYTES_MAX};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// What a watcher knows of each path: the inode, and the version of a file.
type Copy = BTreeMap<Vec<u8>, (Ino, Option<LogIndex>)>;

fn known(ino: Ino, kind: FileKind, version: LogIndex) -> (Ino, Option<LogIndex>) {
    (ino, (kind == FileKind::File).then_some(version))
}

/// All at and below a path, by the rest of its path.
fn read(fs: &TestFs, top: &[u8]) -> Copy {
    let (mut all, mut waiting) = (Copy::new(), vec![Vec::new()]);
    while let Some(rest) = waiting.pop() {
        let Ok(found) = fs.at(str::from_utf8(&[top, &rest].concat()).unwrap()) else { continue };
        if found.kind == FileKind::Directory {
            waiting.extend(fs.names(found.ino).iter().map(|(name, _)| [&rest, &b"/"[..], name.as_bytes()].concat()));
        }
        all.insert(rest, known(found.ino, found.kind, found.version));
    }
    all
}

fn take_below(copy: &mut Copy, top: &[u8]) -> Copy {
    let below = copy.extract_if(.., |path, _| path_below(path, top).is_some());
    below.map(|(path, known)| (path[top.len()..].to_vec(), known)).collect()
}

fn put_below(copy: &mut Copy, top: &[u8], below: Copy) {
    take_below(copy, top);
    copy.extend(below.into_iter().map(|(rest, known)| ([top, &rest].concat(), known)));
}

fn follow(copy: &mut Copy, fs: &TestFs, top: &[u8], events: &[Event]) {
    let mut shown = Vec::new();
    events.iter().for_each(|event| event.show_below(top, &mut shown));
    for Event { kind, site: Site { path, .. }, ino, file, version, .. } in &shown {
        match kind {
            EventKind::Remove => drop(take_below(copy, path)),
            EventKind::Rename { from } => {
                let moved = take_below(copy, &from.path);
                put_below(copy, path, moved);
            }
            _ => {}
        }
        if !matches!(kind, EventKind::Remove | EventKind::Rescan) {
            copy.insert(path.to_vec(), known(*ino, *file, *version));
        }
    }
    if shown.iter().any(|event| event.kind == EventKind::Rescan) {
        // Later events of the entry may have moved what is to be read again.
        let paths = shown.iter().flat_map(Event::sites).map(|site| &site.path);
        paths.for_each(|path| put_below(copy, path, read(fs, &[top, path].concat())));
    }
}

/// A rename gives a file a new version, but has no event at its other names.
fn without_linked_versions(fs: &TestFs, mut copy: Copy) -> Copy {
    for (ino, version) in copy.values_mut() {
        *version = version.filter(|_| fs.state.attributes(*ino).is_ok_and(|file| file.nlink == 1));
    }
    copy
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn a_copy_that_follows_the_events_equals_the_tree(entries in proptest::collection::vec(anything::entry(), 1..150)) {
        let mut fs = TestFs::new();
        let mut copies = [&b""[..], b"/a", b"/a/b"].map(|top| (top, read(&fs, top)));
        for entry in entries {
            fs.now = fs.now.saturating_add(entry.advance_ns / 2);
            let due = fs.state.due(ClusterTime(fs.now)).take(1).map(Request::sessionless);
            let own = Request { session: fs.session, ..entry.request };
            for request in due.chain([own.clone(), own]).collect::<Vec<_>>() {
                let before = fs.clone();
                drop(fs.apply(&request, request.command.body_length()));
                let events = fs.state.take_events();
                for ino in events.iter().filter_map(|event| event.deleted) {
                    prop_assert!(fs.state.linked_inode(ino).is_err(), "{events:?}");
                }
                for (top, copy) in &mut copies {
                    follow(copy, &fs, top, &events);
                    let plain = |copy| without_linked_versions(&before, without_linked_versions(&fs, copy));
                    prop_assert_eq!(plain(copy.clone()), plain(read(&fs, top)), "{:?}: {:?}", request, events);
                    *copy = read(&fs, top);
                }
            }
        }
    }
}

fn words(fs: &mut TestFs) -> Vec<String> {
    let events = fs.state.take_events();
    events.iter().map(|event| format!("{:?} {}", event.kind, event.site.path.escape_ascii())).collect()
}

#[test]
fn a_change_has_events_at_all_names_and_a_repeated_request_has_none() {
    let mut fs = TestFs::new();
    let (directory, ino) = (fs.directory("d"), fs.file("f"));
    fs.run(Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: SECOND } }).unwrap();
    fs.run(Command::Link { ino, parent: Ino::ROOT, name: name("g") }).unwrap();
    fs.rename((Ino::ROOT, "g"), (directory, "g"), RenameMode::Replace).unwrap();
    let (append, length) = fs.next_request(Command::Append { ino, length: 1 });
    fs.apply(&append, length).unwrap();
    assert_eq!(words(&mut fs), ["Write /f", "Write /d/g"]);
    fs.apply(&append, length).unwrap();
    assert_eq!(words(&mut fs), [""; 0]);
    fs.run(Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: 1 } }).unwrap();
    assert_eq!(words(&mut fs), ["Attributes /f", "Attributes /d/g"]);
    fs.expire_until(fs.now + 10);
    assert_eq!(words(&mut fs), ["Remove /f", "Remove /d/g"]);
}

#[test]
fn a_rescan_stands_for_too_many_names_and_too_long_paths() {
    let mut fs = TestFs::new();
    let ino = fs.file("f");
    for at in 0..EVENT_NAMES_MAX {
        fs.write(ino, 0, 1);
        assert_eq!(words(&mut fs).len(), at + 1);
        fs.run(Command::Link { ino, parent: Ino::ROOT, name: name(&at.to_string()) }).unwrap();
    }
    fs.write(ino, 0, 1);
    assert_eq!(words(&mut fs), ["Rescan "]);
    let long = "x".repeat(255);
    let deepest = (0..PATH_BYTES_MAX / 256).fold(Ino::ROOT, |parent, _| fs.make_in(parent, &long, NewNode::Directory));
    assert!(words(&mut fs)[0].starts_with("Create /x"));
    fs.make_in(deepest, &long, NewNode::File);
    assert_eq!(words(&mut fs), ["Rescan "]);
}
