use super::*;
use keelfs_base::limits::SESSION_OUTSTANDING_MAX;

fn append(fs: &TestFs, sequence: u64, first_outstanding: u64, ino: Ino) -> Request {
    request(fs.session, sequence, first_outstanding, USER, Command::Append { ino, length: 10 })
}

#[test]
fn a_retried_request_gets_its_reply_and_is_not_executed_again() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let once = append(&fs, 10, 1, file);
    let first = fs.apply(&once, 10);
    fs.write(file, 0, 1);
    let request = append(&fs, 10, 1, file);
    assert_eq!(fs.apply(&request, 10), first, "the first reply, although the file has changed since");
    assert_eq!(fs.stat(file).size, 10);
}

#[test]
fn refusals_are_kept_like_replies() {
    let mut fs = TestFs::new();
    let unlink = Command::Unlink { parent: Ino::ROOT, name: name("f"), expected: None };
    let unlink = request(fs.session, 10, 1, USER, unlink);
    assert_eq!(fs.apply(&unlink, 0), Err(Refusal::NoSuchName));
    let make = Command::Make { parent: Ino::ROOT, name: name("f"), node: NewNode::File, mode: 0, umask: 0 };
    fs.apply(&request(fs.session, 11, 1, USER, make), 0).unwrap();
    assert_eq!(fs.apply(&unlink, 0), Err(Refusal::NoSuchName));
    assert!(fs.at("f").is_ok());
}

/// Only a bug can execute a request twice. The tests must then report its effect, not a wrong count of replies.
#[test]
fn a_reply_that_replaces_another_is_not_counted_twice() {
    let mut fs = TestFs::new();
    for outcome in [Ok(Reply::Done), Err(Refusal::NoSuchName)] {
        fs.state.keep_reply(fs.session, Sequence(10), &outcome);
        fs.state.check().unwrap();
    }
}

#[test]
fn an_abandoned_request_is_never_executed() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let (late, later) = (append(&fs, 10, 1, file), append(&fs, 12, 12, file));
    assert!(fs.apply(&later, 10).is_ok());
    assert_eq!(fs.apply(&late, 10), Err(Refusal::GivenUp));
    assert_eq!(
        fs.apply(&append(&fs.clone(), 13, 14, file), 10),
        Err(Refusal::GivenUp),
        "below its own first_outstanding"
    );
    assert_eq!(fs.stat(file).size, 10);
}

#[test]
fn an_unknown_session_executes_nothing() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let before = tree(&fs.state);
    for session in [SessionId(0), SessionId(99)] {
        let request = request(session, 1, 1, USER, Command::Append { ino: file, length: 10 });
        assert!(fs.apply(&request, 10).is_err());
    }
    let expire = Command::EndSession { session: fs.session, last_seen: ClusterTime(0) };
    assert_eq!(fs.run(expire), Err(Refusal::Invalid), "only valid outside sessions");
    assert_eq!(tree(&fs.state), before);
}

#[test]
fn a_session_keeps_a_bounded_number_of_replies() {
    let mut fs = TestFs::new();
    let tick = |fs: &mut TestFs, sequence, first| {
        let stamp = fs.stamp();
        let command = Command::KeepAlive { closed: vec![] };
        fs.state.apply(stamp, &request(fs.session, sequence, first, USER, command), 0)
    };
    for sequence in 1..=SESSION_OUTSTANDING_MAX as u64 {
        assert!(tick(&mut fs, sequence, 1).is_ok());
    }
    assert_eq!(tick(&mut fs, 9999, 1), Err(Refusal::TooManyOutstanding));
    assert!(tick(&mut fs, 1, 1).is_ok(), "a kept reply is still returned");
    assert!(tick(&mut fs, 9999, 2).is_ok(), "an acknowledged reply frees a slot");
    fs.state.check().unwrap();
}
