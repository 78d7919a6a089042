use super::own_changes::OwnChange;
use super::values::ANSWER_BYTES;
use super::*;
use crate::client::contents::Needs;
use bytes::Bytes;
use keelfs_fs::{
    Answer, Attributes, Command, ExpiryChange, Ino, LogIndex, Object, Query, Refusal, Reply, Request, State,
};
use keelfs_protocol::{FileRange, Head, Invalidation, LeasedAnswer, Renewal};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

const NODE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
const QUERY: Query = Query::ListXattrs { ino: Ino(2) };

fn renew(cache: &Cache, is_new: bool) -> bool {
    let invalidation = Invalidation { through: 0, objects: (!is_new).then(Vec::new) };
    let kind = if is_new { RenewalKind::First } else { RenewalKind::Later };
    let renewal = Renewal { invalidation, lease_us: 3_600_000_000 };
    cache.apply_renewal(NODE, &renewal, Instant::now(), kind) == LeaseStatus::Extended
}

/// Whether the answer to this question is used.
fn is_kept(cache: &Cache, fill: CacheFill) -> bool {
    let (answer, dependencies) = (Ok(Answer::Bytes(Bytes::new())), Some(vec![Object::Inode(Ino(2))]));
    cache.store_answer(fill, &QUERY, &LeasedAnswer { answer, dependencies, without_xattrs: Vec::new() });
    cache.answer(&QUERY).is_some()
}

fn change(cache: &Cache) -> OwnChange<'_> {
    cache.begin_change(
        &Request::sessionless(Command::SetExpiry { ino: Ino(2), expiry: ExpiryChange::Keep }),
        &Bytes::new(),
    )
}

#[test]
fn nothing_that_an_own_change_touches_is_kept_until_its_reply() {
    let (dropped, drops) = std::sync::mpsc::channel();
    let cache = Cache::new(1 << 20, Box::new(move |objects| drop(dropped.send(objects.map(<[_]>::to_vec)))));
    assert!(renew(&cache, true) && is_kept(&cache, cache.begin_fill().unwrap()));
    let (first, second) = (change(&cache), change(&cache));
    assert_eq!(drops.try_iter().last(), Some(Some(vec![Object::Inode(Ino(2))])), "the kernel drops it too");
    assert!(cache.answer(&QUERY).is_none());
    first.complete(None);
    let during = cache.begin_fill().unwrap();
    assert!(!is_kept(&cache, during), "the second one is in flight");
    second.complete(None);
    assert!(!is_kept(&cache, during), "this answer may be from before the change");
    assert!(is_kept(&cache, cache.begin_fill().unwrap()));
}

/// Holds [V1].
#[test]
fn the_reply_to_a_swap_is_cached_unless_another_change_may_have_followed() {
    const FILE: Ino = Ino(2);
    let version = Query::Xattr { ino: FILE, name: "user.keelfs.version".into() };
    let range = FileRange { ino: FILE, offset: 0, length: 4096 };
    let Ok(Answer::Attributes(root)) = State::new().answer(&Query::Attributes { ino: Ino::ROOT }) else { panic!() };
    let file = |version| Attributes { ino: FILE, size: 3, version: LogIndex(version), ..root };

    let after_swap = |meanwhile: fn(&Cache)| {
        let cache = Cache::new(1 << 20, Box::new(|_| ()));
        assert!(renew(&cache, true));
        let (answer, dependencies) = (Ok(Answer::Attributes(file(5))), Some(vec![Object::Inode(FILE)]));
        let fetched = LeasedAnswer { answer, dependencies, without_xattrs: Vec::new() };
        cache.store_answer(cache.begin_fill().unwrap(), &Query::Attributes { ino: FILE }, &fetched);

        let swap = Command::Replace { ino: FILE, expected: LogIndex(5), expiry: ExpiryChange::Keep, length: 3 };
        let swap = cache.begin_change(&Request::sessionless(swap), &"new".into());
        meanwhile(&cache);
        swap.complete(Some(&Reply::Attributes(file(6))));
        (cache.answer(&version), cache.read(range, Needs::BytesAndHead).map(|(_, bytes)| bytes))
    };
    assert_eq!(after_swap(|_| ()), (Some(Ok(Answer::Bytes("6".into()))), Some("new".into())));
    let disturbances: [fn(&Cache); 3] = [
        |cache| cache.lease.write().changes.touch(&[Object::Inode(FILE)]),
        |cache| change(cache).complete(None),
        |cache| assert!(renew(cache, true)),
    ];
    for disturbance in disturbances {
        assert_eq!(after_swap(disturbance), (None, None));
    }
}

#[test]
fn the_smallest_cache_keeps_pieces_of_files() {
    let cache = Cache::new(1 << 20, Box::new(|_| ()));
    assert!(renew(&cache, true));
    let piece = FileRange { ino: Ino(2), offset: 0, length: 128 << 10 };
    let head = Head { version: LogIndex(1), size: piece.length.into() };
    cache.store_bytes(cache.begin_fill().unwrap(), piece, head, &vec![0; piece.length as usize], &[]);
    assert!(cache.read(piece, Needs::Bytes).is_some());
}

#[test]
fn a_lease_does_not_continue_after_a_change_with_an_unknown_outcome() {
    let cache = Cache::new(1 << 20, Box::new(|_| ()));
    assert!(renew(&cache, true));
    drop(change(&cache));
    assert!(!renew(&cache, false) && cache.begin_fill().is_none());
    assert!(renew(&cache, true) && is_kept(&cache, cache.begin_fill().unwrap()));
}

#[test]
fn a_full_cache_stays_within_its_limit_and_keeps_new_answers() {
    const CAPACITY: u64 = 50_000;
    let cache = Cache::new(CAPACITY * ANSWER_BYTES as u64, Box::new(|_| ()));
    let value = Value::Answer(Err(Refusal::NoSuchXattr));
    let answer = Arc::new(Cached { requested_at: 0, dependencies: Arc::new([]), value });
    let keys = || (0..2 * CAPACITY).map(|number| Key::Answer(Query::ListXattrs { ino: Ino(number) }));
    keys().for_each(|key| cache.entries.insert(key, answer.clone()));
    assert!(cache.entries.len() as u64 <= CAPACITY);
    assert!(keys().rev().take(CAPACITY as usize / 8).all(|key| cache.entries.contains_key(&key)));
}
