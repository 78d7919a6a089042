use super::own_changes::OwnChange;
use super::values::ANSWER_BYTES;
use super::*;
use bytes::Bytes;
use keelfs_fs::{Answer, Command, ExpiryChange, Ino, Object, Query, Refusal, Request};
use keelfs_protocol::{Invalidation, LeasedAnswer, Renewal};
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
    cache.begin_change(&Request::sessionless(Command::SetExpiry { ino: Ino(2), expiry: ExpiryChange::Keep }))
}

#[test]
fn nothing_that_an_own_change_touches_is_kept_until_its_reply() {
    let (dropped, drops) = std::sync::mpsc::channel();
    let cache = Cache::new(1 << 20, Box::new(move |objects| drop(dropped.send(objects.map(<[_]>::to_vec)))));
    assert!(renew(&cache, true) && is_kept(&cache, cache.begin_fill().unwrap()));
    let (first, second) = (change(&cache), change(&cache));
    assert_eq!(drops.try_iter().last(), Some(Some(vec![Object::Inode(Ino(2))])), "the kernel drops it too");
    assert!(cache.answer(&QUERY).is_none());
    first.complete();
    let during = cache.begin_fill().unwrap();
    assert!(!is_kept(&cache, during), "the second one is in flight");
    second.complete();
    assert!(!is_kept(&cache, during), "this answer may be from before the change");
    assert!(is_kept(&cache, cache.begin_fill().unwrap()));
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
