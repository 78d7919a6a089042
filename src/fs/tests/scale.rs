//! Trees with many names of one file, and deep ones. The work of a request may grow with each of these sizes, but not
//! with their product. Work is counted in links that were followed.

use super::*;
use crate::state::derived::STEPS;
use keelfs_base::limits::{DEPENDENT_DIRECTORIES_MAX, DEPENDENT_NAMES_MAX, LINKS_MAX, OBJECTS_MAX};

const DEPTH: usize = 2000;
const NAMES: usize = 500;
/// Enough to follow each link of such a tree a few times.
const LINEAR: usize = 5 * (DEPTH + NAMES);

#[track_caller]
fn within<T>(steps_max: usize, work: impl FnOnce() -> T) -> T {
    let before = STEPS.get();
    let result = work();
    let steps = STEPS.get() - before;
    assert!(steps <= steps_max, "{steps} steps instead of at most {steps_max}");
    result
}

impl TestFs {
    fn add(&mut self, parent: Ino, at: &str, node: NewNode) -> Ino {
        attributes(self.run_unchecked(Command::Make { parent, name: name(at), node, mode: 0o755, umask: 0 })).ino
    }

    fn add_link(&mut self, ino: Ino, parent: Ino, at: &str) {
        self.run_unchecked(Command::Link { ino, parent, name: name(at) }).unwrap();
    }

    fn limit_bytes(&mut self, ino: Ino, bytes: usize) {
        let quota = Quota { bytes: Some(bytes as u64), files: None };
        self.run_unchecked(Command::SetQuota { ino, quota }).unwrap();
    }

    fn dependencies(&self, query: &Query) -> Option<Vec<Object>> {
        self.state.dependencies(query, &self.state.answer(query))
    }
}

/// /d/d/…/d has [`NAMES`] subdirectories, each with a name of one file.
struct Deep {
    fs: TestFs,
    top: Ino,
    bottom: Ino,
    directories: Vec<Ino>,
    file: Ino,
}

impl Deep {
    fn new() -> Deep {
        let mut fs = TestFs::with_oldest_format();
        fs.propose(Command::Node(NodeCommand::Raise { format: FORMAT })).unwrap();
        let bottom = fs.directory("d");
        let directories: Vec<_> = (0..NAMES).map(|at| fs.add(bottom, &at.to_string(), NewNode::Directory)).collect();
        let file = fs.add(directories[0], "f", NewNode::File);
        directories[1..].iter().for_each(|directory| fs.add_link(file, *directory, "f"));
        // From the bottom up, because each change far below would compute a long path for its event.
        let mut top = bottom;
        for _ in 1..DEPTH {
            top = fs.add(Ino::ROOT, "new", NewNode::Directory);
            for (from, parent) in [("d", top), ("new", Ino::ROOT)] {
                let (from, to) = (location((Ino::ROOT, from)), location((parent, "d")));
                let mode = RenameMode::NoReplace;
                fs.run_unchecked(Command::Rename { from, to, mode, moved: None, replaced: None }).unwrap();
            }
        }
        Deep { fs, top, bottom, directories, file }
    }
}

fn listing(ino: Ino) -> Query {
    Query::ReadDirectory { ino, after: 0, limit: u32::MAX }
}

#[test]
fn answers_about_a_file_with_the_most_names_have_few_dependencies() {
    let mut fs = TestFs::new();
    let (many, last) = (fs.directory("many"), fs.directory("last"));
    let ino = fs.add(last, "f", NewNode::File);
    (1..LINKS_MAX).for_each(|at| fs.add_link(ino, many, &at.to_string()));
    let queries = [Query::Attributes { ino }, Query::Content { ino, offset: 0, length: 1 }, listing(many)];
    let unlink = |parent, at| Command::Unlink { parent, name: name(at), expected: None };
    for query in queries {
        let dependencies = within(2 * DEPENDENT_NAMES_MAX, || fs.dependencies(&query)).unwrap();
        for command in [unlink(many, "1"), unlink(many, "60000"), unlink(last, "f")] {
            let touched = command.touched().unwrap();
            assert!(touched.iter().any(|object| dependencies.contains(object)), "{command:?} changes {query:?}");
        }
    }
    let expiry = Request::sessionless(Command::Expire { ino, deadline: ClusterTime(0) });
    assert_eq!(within(OBJECTS_MAX, || fs.state.touched_up_to(&expiry, OBJECTS_MAX)), None);
}

#[test]
fn an_answer_that_depends_on_too_much_is_not_kept() {
    let mut fs = TestFs::new();
    let files: Vec<_> = (0..50).map(|at| fs.file(&at.to_string())).collect();
    let (one, others) = (Query::Attributes { ino: files[0] }, fs.directory("others"));
    let add_names = |fs: &mut TestFs, range: std::ops::Range<usize>| {
        for at in range {
            let directory = fs.add(others, &at.to_string(), NewNode::Directory);
            files.iter().for_each(|ino| fs.add_link(*ino, directory, &ino.0.to_string()));
        }
    };
    add_names(&mut fs, 0..DEPENDENT_DIRECTORIES_MAX);
    assert!(fs.dependencies(&one).is_some());
    assert_eq!(within(2 * OBJECTS_MAX, || fs.dependencies(&listing(Ino::ROOT))), None);
    add_names(&mut fs, DEPENDENT_DIRECTORIES_MAX..DEPENDENT_DIRECTORIES_MAX + DEPENDENT_NAMES_MAX);
    assert_eq!(fs.dependencies(&one), None);
}

#[test]
fn a_scoped_client_causes_one_visit_of_each_directory() {
    let Deep { mut fs, file, .. } = Deep::new();
    let (team, _) = (fs.directory("team"), fs.directory("other"));
    (0..NAMES).for_each(|at| fs.add_link(file, team, &at.to_string()));
    let ask = |path: &[u8], query| within(LINEAR, || fs.state.subtree(path, &|_, _| false).unwrap().answer(&query));
    let Ok(Answer::Directory { entries, .. }) = ask(b"/team", listing(Ino::ROOT)).value else { panic!("no listing") };
    assert!(entries.len() == NAMES && entries.iter().all(|entry| entry.attributes.nlink as usize == NAMES));
    assert_eq!(ask(b"/other", Query::Attributes { ino: file }).value, Err(Refusal::NoSuchInode));
    let write = Command::Write { ino: file, offset: 0, length: 1 };
    assert_eq!(within(LINEAR, || fs.state.admit(&write, b"/other", &|_, _| false).value), Err(Refusal::NoSuchInode));
}

/// A directory with another name of the file may be moved into the client's directory.
#[test]
fn a_count_of_links_for_a_scoped_client_has_unknown_dependencies() {
    let mut fs = TestFs::new();
    let (team, other) = (fs.directory("team"), fs.directory("other"));
    let ino = fs.add(team, "f", NewNode::File);
    let is_known = |fs: &TestFs| {
        fs.state.subtree(b"/team", &|_, _| false).unwrap().answer(&Query::Attributes { ino }).dependencies.is_some()
    };
    assert!(is_known(&fs));
    fs.add_link(ino, other, "f");
    assert!(!is_known(&fs));
}

#[test]
fn with_quotas_a_write_and_an_expiry_visit_each_directory_once() {
    let Deep { mut fs, top, file, .. } = Deep::new();
    fs.limit_bytes(top, 10 * NAMES);
    let mut append = |length| within(LINEAR, || fs.run_unchecked(Command::Append { ino: file, length }).map(drop));
    assert_eq!([append(11), append(10), append(1)], [Err(Refusal::QuotaExceeded), Ok(()), Err(Refusal::QuotaExceeded)]);

    // The whole tree enters a folder for temporary files, and one name stays outside.
    fs.add_link(file, Ino::ROOT, "outside");
    let folder = fs.directory("tmp");
    fs.run_unchecked(Command::SetUnchangedTtl { ino: folder, ttl_ns: 1 }).unwrap();
    let (from, to, mode) = (location((Ino::ROOT, "d")), location((folder, "d")), RenameMode::NoReplace);
    within(LINEAR, || fs.run_unchecked(Command::Rename { from, to, mode, moved: None, replaced: None })).unwrap();
    within(LINEAR, || fs.run_unchecked(Command::Write { ino: file, offset: 0, length: 1 })).unwrap();
    fs.now += SECOND;
    let (expiry, stamp) = (Request::sessionless(fs.due(ClusterTime(fs.now)).remove(0)), fs.stamp());
    within(LINEAR, || fs.state.apply(stamp, &expiry, 0)).unwrap();
    assert_eq!((fs.state.derived.total(top).bytes, fs.stat(file).nlink), (0, 1));
    fs.state.check().unwrap();
}

#[test]
fn with_quotas_an_exchange_does_not_walk_to_the_root_for_each_name() {
    let Deep { mut fs, top, bottom, directories, file } = Deep::new();
    fs.write(file, 0, 10);
    fs.limit_bytes(top, 10 * NAMES);
    let exchange = Command::ExchangeEntries { directory: bottom, name: name("7"), inner: directories[7] };
    within(LINEAR, || fs.run_unchecked(exchange)).unwrap();
    fs.state.check().unwrap();
}

#[test]
fn the_search_for_quotas_visits_each_directory_once() {
    let Deep { mut fs, top, directories, .. } = Deep::new();
    let other = fs.directory("other");
    directories.iter().for_each(|directory| fs.limit_bytes(*directory, 1));
    let quotas = |below, limit| match fs.state.answer(&Query::Quotas { below, after: Ino(0), limit }) {
        Ok(Answer::Quotas(quotas)) => quotas.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!((within(LINEAR, || quotas(other, 100)), within(LINEAR, || quotas(top, 2))), (0, 2));
}

#[test]
fn a_command_may_take_long_if_it_removes_many_extents() {
    let mut fs = TestFs::new();
    let (many, few) = (fs.file("many"), fs.file("few"));
    for offset in 0..200 {
        fs.write(many, offset, 1);
    }
    fs.write(few, 0, 200);
    for (ino, at) in [(many, "many"), (few, "few")] {
        let (expected, expiry) = (Expected::Anything, ExpiryChange::Keep);
        let truncate = |size| Command::SetAttributes { ino, changes: AttributeChanges { size, ..Default::default() } };
        let removing = [
            truncate(Some(0)),
            Command::Write { ino, offset: 0, length: 200 },
            Command::Replace { ino, expected: LogIndex(1), expiry, length: 0 },
            Command::Put { parent: Ino::ROOT, name: name(at), expected, expiry, mode: 0, length: 0 },
        ];
        for command in removing {
            assert_eq!(fs.state.may_take_long(&command), ino == many, "{command:?}");
        }
        for command in [truncate(None), truncate(Some(190)), Command::Write { ino, offset: 0, length: 10 }] {
            assert!(!fs.state.may_take_long(&command), "{command:?}");
        }
    }
}
