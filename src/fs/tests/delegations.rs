//! A client that writes behind, between the commands of others.

use super::anything::{entry, queries, reimport};
use super::*;
use crate::queries::subtree::inodes_of;
use keelfs_base::codec::{decode, encode};
use proptest::prelude::*;

struct Borrower {
    shadow: Shadow,
    number: u64,
    queue: Vec<Change>,
    within: Option<Ino>,
}

impl Borrower {
    fn new(fs: &mut TestFs) -> Borrower {
        Borrower { shadow: Shadow::new(fs.open_session()), number: 0, queue: Vec::new(), within: None }
    }

    fn send(&mut self, fs: &mut TestFs, step: QueuedStep) -> Outcome {
        self.number += 1;
        let sent = request(self.shadow.session(), 0, 0, USER, Command::Queued(Queued { number: self.number, step }));
        fs.apply(&decode("request", &encode("request", &sent).unwrap()).unwrap(), sent.command.body_length())
    }

    fn flush(&mut self, fs: &mut TestFs) {
        for change in std::mem::take(&mut self.queue) {
            assert_eq!(self.send(fs, QueuedStep::Changes(vec![change.clone()])), Ok(Reply::Done), "{change:?}");
        }
    }

    fn borrow(&mut self, fs: &mut TestFs, inodes: &[Ino]) -> bool {
        self.flush(fs);
        let grant = Grant {
            inodes: inodes.into(),
            format: FORMAT,
            lifetime_ns: if self.within.is_some() { 3600 } else { 15 } * SECOND,
            within: self.within,
        };
        self.send(fs, QueuedStep::Grant(grant)).unwrap();
        let status = fs.state.delegation_status(self.shadow.session(), inodes);
        status.delegation.inspect(|_| self.shadow.take(status));
        inodes.iter().all(|ino| self.shadow.holds(*ino))
    }

    fn give_back(&mut self, fs: &mut TestFs) {
        self.flush(fs);
        self.send(fs, QueuedStep::Return).unwrap();
        self.shadow = Shadow::new(self.shadow.session());
    }

    /// `None`: it would be synchronous.
    fn run(&mut self, fs: &mut TestFs, who: Credentials, command: &Command) -> Option<Outcome> {
        while let Plan::Lacks { mut inodes, names } = self.shadow.plan(command) {
            for Location { parent, name } in names {
                match fs.state.dentry(parent, &name) {
                    Some(found) => inodes.push(found.ino),
                    None if self.shadow.holds(parent) => self.shadow.note_free(parent, &name),
                    None => {}
                }
            }
            (inodes.is_empty() || self.borrow(fs, &inodes)).then_some(())?;
        }
        let executed =
            (self.shadow.plan(command) != Plan::Never).then(|| self.shadow.execute(who, fs.state.clock, command))?;
        Some(executed.map(|(reply, change)| {
            self.queue.push(change);
            reply
        }))
    }

    /// The state with all queued changes, after the return.
    fn future(&self, fs: &TestFs) -> TestFs {
        let (mut future, shadow) = (fs.clone(), Shadow::new(self.shadow.session()));
        Borrower { shadow, queue: self.queue.clone(), ..*self }.give_back(&mut future);
        future
    }
}

/// Whether other clients may get an answer that lacks the queued changes.
fn may_be_stale(query: &Query) -> bool {
    match query {
        // The value counts down.
        Query::Xattr { name, .. } => name.ends_with(b"ttl"),
        // These queries recall nothing: see `Needs::Nothing`.
        Query::Space { .. } | Query::Quotas { .. } | Query::Locks { .. } => true,
        _ => false,
    }
}

fn without_indexes(answer: Result<Answer, Refusal>) -> Result<Answer, Refusal> {
    Ok(answer?.map_attributes(|found| Attributes { version: LogIndex(0), change: LogIndex(0), ..found }))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    /// Holds [V1].
    #[test]
    fn the_shadow_predicts_the_cluster_and_nobody_else_gets_a_stale_answer(
        steps in proptest::collection::vec((entry(), 0..5_u8), 150)
    ) {
        let mut fs = TestFs::new();
        for directory in [fs.directory("a"), fs.directory("b")] {
            for (at, node) in [("a", NewNode::File), ("b", NewNode::File), ("c", NewNode::Directory)] {
                fs.make_in(directory, at, node);
            }
        }
        let (mut borrower, mut future) = (Borrower::new(&mut fs), fs.clone());
        for (turn, (entry, by)) in steps.into_iter().enumerate() {
            let all: Vec<Ino> = future.state.inodes.iter().map(|(ino, _)| *ino).collect();
            let any = |ino: Ino| all[(ino.0 as usize).wrapping_add(turn) % all.len()];
            let existing = |ino: &mut Ino| *ino = if ino.0 < 4 && by > 0 { Ino(2 + ino.0 % 2) } else { any(*ino) };
            let Request { mut command, credentials, .. } = entry.request;
            inodes_of(&mut command).into_iter().for_each(existing);
            // The proxy refuses a body that is too large before the shadow gets it.
            if by == 0 || command.body_length() > keelfs_base::limits::BODY_BYTES_MAX as u64 {
                match fs.run(command) {
                    Err(Refusal::Delegated(_)) if turn % 3 == 0 => borrower.give_back(&mut fs),
                    Err(Refusal::SessionEnded) => fs.session = fs.open_session(),
                    _ => {}
                }
            } else if let Some(Err(refusal)) = borrower.run(&mut fs, credentials, &command) {
                (future.session, future.who) = (borrower.shadow.session(), credentials);
                prop_assert_eq!(future.run(command), Err(refusal));
            }
            fs.due(ClusterTime(fs.now)).into_iter().for_each(|command| _ = fs.propose(command));
            future = borrower.future(&fs);
            let paths = ["a/a", "a/d", "b/c/a", "a/c/../b"].map(|path| Query::Resolve { path: path.into() });
            for mut query in queries().into_iter().chain(paths) {
                query.inode_mut().map(existing);
                let (stored, real) = (fs.state.answer(&query), future.state.answer(&query));
                prop_assert!(stored == real || may_be_stale(&query) || fs.state.blocks(&query, fs.session).is_some(), "{query:?}");
                if let Some(predicted) = borrower.shadow.answer(&query) {
                    prop_assert_eq!(without_indexes(predicted), without_indexes(real), "{:?}", query);
                }
            }
        }
        prop_assert_eq!(reimport(&fs.state).hash(), fs.state.hash());
    }
}

/// A borrower of the file `d/f`.
fn holding() -> (TestFs, Borrower, Ino, Ino) {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    let (ino, mut borrower) = (fs.make_in(directory, "f", NewNode::File), Borrower::new(&mut fs));
    fs.run(Command::SetQuota { ino: directory, quota: Quota { bytes: Some(34 << 20), files: None } }).unwrap();
    borrower.within = Some(directory);
    assert!(borrower.borrow(&mut fs, &[ino]));
    (fs, borrower, directory, ino)
}

#[test]
fn entries_are_executed_once_and_in_order_and_none_follows_a_defect() {
    let (mut fs, mut borrower, directory, ino) = holding();
    borrower.run(&mut fs, USER, &Command::Append { ino, length: 1 });
    let change = borrower.queue.remove(0);
    let outside =
        Change { command: Command::SetAttributes { ino: directory, changes: Default::default() }, ..change.clone() };
    let (done, early, refused) = (Ok(Reply::Done), Err(Refusal::Raced), Err(Refusal::Invalid));
    for (number, change, outcome) in [
        (3, &change, &early),
        (2, &change, &done),
        (2, &change, &done),
        (3, &outside, &refused),
        (4, &change, &refused),
    ] {
        borrower.number = number - 1;
        assert_eq!(borrower.send(&mut fs, QueuedStep::Changes(vec![change.clone()])), *outcome);
    }
    assert_eq!((fs.stat(ino).size, fs.state.has_delegations()), (1, false));
    let causes: Vec<_> = fs.state.recorded_losses().map(|loss| &loss.cause).collect();
    assert_eq!(causes, [&LossCause::Refused(Defect::NotHeld(directory))]);
    let nested = Change { command: Command::Queued(Queued { number: 1, step: QueuedStep::Return }), ..change };
    assert!(decode::<Change>("change", &encode("change", &nested).unwrap()).is_err());
}

#[test]
fn a_scoped_certificate_borrows_only_what_lies_wholly_below_its_root() {
    let (mut fs, mut borrower, directory, _) = holding();
    let (outside, both) = (fs.file("outside"), fs.make_in(directory, "both", NewNode::File));
    fs.run(Command::Link { ino: both, parent: Ino::ROOT, name: name("link") }).unwrap();
    assert_eq!([outside, both, directory, Ino::ROOT].map(|ino| borrower.borrow(&mut fs, &[ino])), [false; 4]);
    assert!(matches!(fs.rename((Ino::ROOT, "d"), (Ino::ROOT, "e"), RenameMode::Replace), Err(Refusal::Delegated(_))));
}

#[test]
fn only_what_a_folder_of_format_18_may_refuse_is_not_queued() {
    let mut fs = TestFs::with_oldest_format();
    fs.propose(Command::Node(NodeCommand::Raise { format: 18 })).unwrap();
    let [folder, outside] = ["tmp", "outside"].map(|at| fs.directory(at));
    let below = fs.make_in(folder, "below", NewNode::Directory);
    let [ino, single] = ["linked", "single"].map(|at| fs.make_in(outside, at, NewNode::File));
    fs.run(Command::SetInsideTtl { ino: folder, ttl_ns: SECOND }).unwrap();
    let link = |parent| Command::Link { ino, parent, name: name("link") };
    let rename = |at| {
        let (from, to, mode) = (location((outside, at)), location((below, at)), RenameMode::Replace);
        Command::Rename { from, to, mode, moved: None, replaced: None }
    };

    let mut borrower = Borrower::new(&mut fs);
    let commands = [link(below), link(outside), rename("linked"), rename("single")];
    assert_eq!(commands.map(|command| borrower.run(&mut fs, USER, &command).is_some()), [false, true, false, true]);
    borrower.give_back(&mut fs);
    assert!(fs.state.inode(single).unwrap().expires_inside());
}

#[test]
fn whoever_enters_the_reserve_of_a_quota_recalls_it() {
    for is_queued in [true, false] {
        let (mut fs, mut borrower, directory, held) = holding();
        let ino = if is_queued { held } else { fs.make_in(directory, "other", NewNode::File) };
        let append = Command::Append { ino, length: 900 << 10 };
        let recalls = [(); 3].map(|()| {
            _ = if is_queued { borrower.run(&mut fs, USER, &append).unwrap() } else { fs.run(append.clone()) };
            borrower.flush(&mut fs);
            fs.state.delegation_status(borrower.shadow.session(), &[]).recalled
        });
        assert_eq!(recalls, [None, None, Some(Cause::Space)]);
        borrower.give_back(&mut fs);
        assert!(fs.run(append).is_ok() && !borrower.borrow(&mut fs, &[held]));
    }
}

#[test]
fn a_restore_waits_for_the_reserves_of_its_quotas() {
    let (mut fs, _, directory, _) = holding();
    let (inside, outside) = (fs.make_in(directory, "new", NewNode::File), fs.file("new"));
    fs.who = Credentials::default();
    let outcomes =
        [outside, inside].map(|ino| fs.run(Command::Restore(RestoreStep::Write { ino, offset: 0, length: 9 })));
    assert!(matches!(outcomes, [Ok(_), Err(Refusal::Delegated(_))]), "{outcomes:?}");
}

#[test]
fn busy_borrowers_cannot_take_turns_to_keep_others_waiting() {
    let (mut fs, borrowers, directory) = two_borrowers();
    let (mut moving, all) = (fs.clone(), fs.state.delegations_below(directory, Cause::View));
    moving.rename((Ino::ROOT, "d"), (Ino::ROOT, "e"), RenameMode::Replace).unwrap_err();
    assert_eq!([0, 1].map(|at| moving.state.is_recalled(all[at].delegation)), [Some(true); 2]);
    all.into_iter().for_each(|blocked| _ = fs.propose(Command::Recall(blocked)));
    let borrows_again = borrowers.map(|(mut borrower, ino)| {
        borrower.give_back(&mut fs);
        borrower.borrow(&mut fs, &[ino])
    });
    assert_eq!(borrows_again, [false, true]);
}

/// Holds [E3], [L6].
#[test]
fn an_expiry_recalls_once_and_is_no_rival_until_a_secret_is_late() {
    let mut fs = TestFs::new();
    let folder = fs.directory("tmp");
    fs.run(Command::SetUnchangedTtl { ino: folder, ttl_ns: SECOND }).unwrap();
    let [busy, _, secret] = ["busy", "idle", "secret"].map(|at| fs.make_in(folder, at, NewNode::File));
    fs.run(Command::SetExpiry { ino: secret, expiry: ExpiryChange::After { ns: 5 * SECOND } }).unwrap();
    let mut borrower = Borrower::new(&mut fs);
    assert!(borrower.borrow(&mut fs, &[folder]));
    borrower.run(&mut fs, USER, &Command::Append { ino: busy, length: 1 }).unwrap().unwrap();
    let rounds = [(); 4].map(|()| {
        fs.now += 2 * SECOND;
        fs.propose(Command::Tick).unwrap();
        let proposed = fs.due(ClusterTime(fs.now)).into_iter().filter_map(|due| fs.propose(due).err()).count();
        (proposed, fs.state.deserves_courtesy(borrower.shadow.session()))
    });
    assert_eq!(rounds, [(1, true), (0, true), (0, true), (1, false)]);
    borrower.give_back(&mut fs);
    fs.expire_until(fs.now);
    assert_eq!(fs.names(folder), [("busy".into(), 1)], "the queued write counts");
}

/// It has a scoped certificate, and so does not get the lifetime that it asks for.
///
/// Holds [L6].
#[test]
fn a_borrower_that_ignores_a_recall_loses_its_session() {
    let (mut fs, borrower, ..) = holding();
    assert!(matches!(fs.propose(Command::Node(NodeCommand::Raise { format: FORMAT })), Err(Refusal::Delegated(_))));
    fs.session = borrower.shadow.session();
    fs.expire_until(14 * SECOND);
    fs.run(Command::KeepAlive { closed: Vec::new() }).unwrap();
    fs.expire_until(16 * SECOND);
    assert!(!fs.state.has_delegations() && !fs.state.session_exists(fs.session));
}

/// Borrowers with full keys of the files `d/a` and `d/b`, and that directory.
fn two_borrowers() -> (TestFs, [(Borrower, Ino); 2], Ino) {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    let mut borrowers = ["a", "b"].map(|at| (Borrower::new(&mut fs), fs.make_in(directory, at, NewNode::File)));
    for (borrower, ino) in &mut borrowers {
        assert!(borrower.borrow(&mut fs, &[*ino]));
    }
    (fs, borrowers, directory)
}

#[test]
fn a_listing_recalls_all_its_borrowers_and_none_borrows_there_until_the_last_has_returned() {
    let (mut fs, [(mut fast, file), (mut slow, _)], directory) = two_borrowers();
    let listing = Query::ReadDirectory { ino: directory, after: 0, limit: 10 };
    let blockers = fs.state.blockers(&listing, fs.session);
    assert_eq!(blockers.len(), 2);
    for blocked in blockers {
        fs.propose(Command::Recall(blocked)).unwrap();
    }
    fast.give_back(&mut fs);
    let wanted = [fs.make_in(directory, "new", NewNode::File), directory, fs.file("elsewhere")];
    assert_eq!(wanted.map(|ino| fast.borrow(&mut fs, &[ino])), [false, false, true]);
    slow.give_back(&mut fs);
    assert!(fast.borrow(&mut fs, &[file]));
}

/// Holds [L6].
#[test]
fn a_silent_borrower_deserves_courtesy_until_somebody_needs_anything_of_it() {
    let (mut fs, [(borrower, held), _], _) = two_borrowers();
    let (silent, other) = (borrower.shadow.session(), fs.session);
    let ino = fs.file("lock");
    let (owner, range, mode) = (LockOwner::Posix(1), LockRange { start: 0, end: 9 }, LockMode::Exclusive);
    let lock = |wait| Command::Lock { ino, owner, range, mode, pid: 1, wait };
    fs.session = silent;
    fs.run(lock(false)).unwrap();
    fs.session = other;
    assert_eq!(fs.run(lock(false)), Err(Refusal::LockConflict), "the borrower is not overdue yet");
    fs.now += 16 * SECOND;
    let blocked = fs.state.delegations_below(held, Cause::Shutdown)[0];
    fs.propose(Command::Recall(blocked)).unwrap();
    assert!(fs.state.deserves_courtesy(silent));
    assert!(fs.state.blocks(&Query::TestLock { ino, session: other, owner, range, mode }, other).is_some());
    for (session, command) in [
        (other, lock(false)),
        (other, lock(true)),
        (other, Command::Append { ino: held, length: 1 }),
        (silent, Command::SetEphemeral { ino, ephemeral: true }),
    ] {
        let mut needing = fs.clone();
        needing.session = session;
        let _ = needing.run(command.clone());
        assert!(!needing.state.deserves_courtesy(silent), "{command:?}");
    }
}

#[test]
fn a_loss_is_recorded_until_its_own_client_reports_that_nothing_was_queued() {
    let (mut fs, borrowers, _) = two_borrowers();
    let [first, second] = borrowers.map(|(borrower, _)| borrower.shadow.session());
    fs.expire_until(16 * SECOND);
    let recorded =
        |fs: &TestFs| Vec::from_iter(fs.state.recorded_losses().map(|loss| (loss.paths.concat(), loss.changes)));
    assert_eq!(recorded(&fs), [(b"/d/a".into(), None), (b"/d/b".into(), None)]);
    fs.run(Command::ReportLoss { session: first, changes: 0 }).unwrap();
    fs.run(Command::ReportLoss { session: second, changes: 3 }).unwrap();
    fs.propose(Command::OpenSession { label: "stranger".into() }).unwrap();
    fs.session = SessionId(fs.state.applied().0);
    assert_eq!(fs.run(Command::ReportLoss { session: second, changes: 0 }), Err(Refusal::NotPermitted));
    assert_eq!(recorded(&fs), [(b"/d/b".into(), Some(3))]);
}

/// Holds [N7].
#[test]
fn steps_of_the_clock_lose_no_queued_change_and_later_changes_follow_the_clock() {
    let (mut fs, mut borrower, _, ino) = holding();
    let append = Command::Append { ino, length: 1 };
    for error in [3600, 0, -3600, 0] {
        borrower.run(&mut fs, USER, &append).unwrap().unwrap();
        fs.clock_error = error;
        borrower.flush(&mut fs);
        assert!(!fs.state.wall.is_far_ahead_of(fs.state.clock));

        let before = fs.stat(ino).ctime;
        let clock = fs.state.clock;
        let predicted = attributes(borrower.run(&mut fs, USER, &append).unwrap());
        borrower.flush(&mut fs);
        let stored = fs.stat(ino);
        assert_eq!((stored.mtime, stored.ctime), (predicted.mtime, predicted.ctime));
        assert_eq!(stored.mtime, clock);
        assert!(stored.ctime > before);
    }
    assert_eq!(fs.stat(ino).size, 8);
}

#[test]
fn a_clock_that_was_ahead_does_not_let_a_borrower_ignore_a_recall_for_longer() {
    let (mut fs, [(mut borrower, ino), _], _) = two_borrowers();
    fs.clock_error = 3600;
    borrower.borrow(&mut fs, &[ino]);
    fs.clock_error = 0;
    borrower.borrow(&mut fs, &[ino]);
    fs.run(Command::Append { ino, length: 1 }).unwrap_err();
    fs.now += COURTESY_NS;
    fs.propose(Command::Tick).unwrap();
    let keep_alive = request(borrower.shadow.session(), 1, 1, USER, Command::KeepAlive { closed: Vec::new() });
    assert!(!fs.state.renews(&keep_alive));
}
