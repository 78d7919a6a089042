//! Data directories on real files.

use super::init::parents_to_change;
use super::*;
use std::os::unix::fs::PermissionsExt;

fn at(port: u16) -> NodeAddress {
    NodeAddress::At(([127, 0, 0, 1], port).into())
}

fn options(data: &Path, node: NodeId) -> InitOptions {
    let member = |n: u16| (NodeId::from(n), at(7000 + n));
    InitOptions {
        data: data.into(),
        cluster: Uuid::from_u128(5),
        node,
        members: [1, 2, 3].map(member).into(),
        joins: false,
    }
}

#[test]
fn init_is_read_back_and_each_start_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("a/b");
    let made = DataDirectory::init(options(&data, 1)).unwrap();
    assert_eq!(std::fs::metadata(&data).unwrap().permissions().mode() & 0o777, 0o700);
    let mut opened = DataDirectory::open(&data).unwrap();
    assert_eq!((&opened, opened.bootstrapped), (&made, false));
    assert_eq!((opened.count_start().unwrap(), opened.count_start().unwrap()), (1, 2));
    opened.mark_bootstrapped().unwrap();
    assert!(DataDirectory::open(&data).unwrap().bootstrapped);
    assert_eq!(opened.check_member(), Ok(()));
    opened.mark_removed().unwrap();
    let error = DataDirectory::open(&data).unwrap().check_member().unwrap_err();
    assert!(error.message.contains("node 1 was removed"), "{error}");
    assert_eq!(opened.count_start().unwrap(), 3);
}

#[test]
fn all_parents_of_new_directories_are_synced() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let new = [at("a/b"), at("a"), at("")].map(|path| path.components().collect::<PathBuf>());
    assert_eq!(parents_to_change(&at("a/b/c")).unwrap(), new);
    std::fs::create_dir(at("a")).unwrap();
    assert_eq!(parents_to_change(&at("a/b/c")).unwrap(), new[..2]);
    let data = at("a/b/c");
    DataDirectory::init(options(&data, 1)).unwrap();
    assert!(parents_to_change(&data).unwrap().is_empty());
    let here = std::env::current_dir().unwrap();
    assert_eq!(parents_to_change(Path::new("no-such-data")).unwrap(), [here], "a relative path has a parent too");
}

#[test]
fn only_memberships_with_this_node_are_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = DataDirectory::init(InitOptions { joins: true, ..options(dir.path(), 1) }).unwrap();
    node.record_members(BTreeMap::from([(1, at(9001)), (4, at(7004))])).unwrap();
    let recorded = BTreeMap::from([(1, at(7001)), (4, at(7004))]);
    assert_eq!(DataDirectory::open(dir.path()).unwrap().members, recorded, "its own address stays");
    for useless in [BTreeMap::new(), BTreeMap::from([(4, at(7004))]), BTreeMap::from([(1, at(1)), (4, at(7001))])] {
        node.record_members(useless).unwrap();
        assert_eq!(DataDirectory::open(dir.path()).unwrap(), node);
        assert_eq!(node.members, recorded);
    }
    let mut founder = DataDirectory::init(options(&dir.path().join("other"), 1)).unwrap();
    founder.record_members(recorded).unwrap();
    assert_eq!(founder.members.len(), 3, "the founding members stay until the cluster is founded");
}

#[test]
fn only_the_lowest_founding_node_bootstraps() {
    let dir = tempfile::tempdir().unwrap();
    let joins = InitOptions { joins: true, ..options(&dir.path().join("1"), 1) };
    assert!(DataDirectory::init(joins).unwrap().bootstrapped);
    assert!(DataDirectory::init(options(&dir.path().join("2"), 2)).unwrap().bootstrapped);
}

#[test]
fn a_start_needs_init_and_init_needs_an_empty_directory() {
    let dir = tempfile::tempdir().unwrap();
    let error = DataDirectory::open(dir.path()).unwrap_err();
    assert!(error.message.contains("keelfs init"), "{error}");
    DataDirectory::init(options(dir.path(), 2)).unwrap();
    let error = DataDirectory::init(options(dir.path(), 1)).unwrap_err();
    assert!(error.message.contains("it holds node 2"), "{error}");
    let other = dir.path().join("other");
    std::fs::create_dir(&other).unwrap();
    std::fs::write(other.join("precious"), "x").unwrap();
    assert!(DataDirectory::init(options(&other, 1)).unwrap_err().message.contains("not empty"));
}

#[test]
fn damage_and_later_formats_are_reported_differently() {
    let dir = tempfile::tempdir().unwrap();
    let node = DataDirectory::init(options(dir.path(), 1)).unwrap();
    std::fs::write(dir.path().join(INCARNATION), "").unwrap();
    assert_eq!(node.count_start().unwrap_err().exit, Exit::Damaged);
    std::fs::remove_dir(node.log()).unwrap();
    let error = DataDirectory::open(dir.path()).unwrap_err();
    assert!(error.exit == Exit::Damaged && error.message.contains("lost its log"), "{error}");
    let file = dir.path().join(IDENTITY);
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("format = 2", "format = 9\nnovelty = true")).unwrap();
    let error = DataDirectory::open(dir.path()).unwrap_err();
    assert!(error.exit == Exit::Setup && error.message.contains("format is 9"), "{error}");
    std::fs::write(&file, "node = ").unwrap();
    let error = DataDirectory::open(dir.path()).unwrap_err();
    assert!(error.exit == Exit::Damaged && error.message.contains("undo that"), "{error}");
}

#[test]
fn invalid_members_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut twice = options(dir.path(), 1);
    twice.members.insert(2, twice.members[&1].clone());
    let zero = InitOptions { members: [(0, at(7001))].into(), node: 0, ..options(dir.path(), 1) };
    for bad in [twice, zero, options(dir.path(), 9)] {
        assert_eq!(DataDirectory::init(bad).unwrap_err().exit, Exit::Usage);
    }
}
