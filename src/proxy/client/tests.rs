//! A client and scripted nodes.

use super::*;
use keelfs_fs::{Answer, Command, Ino, Query, Reply, Sequence, SessionId, Usage};
use keelfs_protocol::scripted::{Act, Scripted, nobody};

const LONG: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(300);

fn client(addresses: &[SocketAddr]) -> ClusterClient {
    ClusterClient::new(addresses.to_vec(), uuid::Uuid::nil()).unwrap()
}

fn request() -> fs::Request {
    let command = Command::Append { ino: Ino(2), length: 4 };
    let (session, sequence, first_outstanding) = (SessionId(7), Sequence(12), Sequence(11));
    fs::Request { session, sequence, first_outstanding, ..fs::Request::sessionless(command) }
}

async fn submit(client: &ClusterClient, time: Duration) -> Result<Executed, Failure> {
    client.submit(&request(), &Bytes::from_static(b"four"), Instant::now() + time).await
}

fn submitted(submitted: Submitted) -> Act {
    Act::Respond(Response::Submitted(submitted))
}

fn done() -> Act {
    submitted(Submitted::Outcome { outcome: Ok(Reply::Done), uncertain: false })
}

fn executed(uncertain: bool) -> Result<Executed, Failure> {
    Ok(Executed { outcome: Ok(Reply::Done), uncertain })
}

#[tokio::test]
async fn a_repeated_command_is_the_same_request_and_an_unknown_try_is_remembered() {
    let acts = [submitted(Submitted::NotProposed), submitted(Submitted::Unknown), done(), done()];
    let (address, node, _guard) = Scripted::start(1, acts).await;
    let client = client(&[address]);
    assert_eq!(submit(&client, LONG).await, executed(true));
    assert_eq!(submit(&client, LONG).await, executed(false));
    let received = node.received.lock();
    assert_eq!(received.len(), 4);
    for (sent, body) in received.iter() {
        assert!(matches!(sent, Request::Submit(submit) if submit.request == request()), "{sent:?}");
        assert_eq!(&body[..], b"four");
    }
}

#[tokio::test]
async fn the_outcome_is_unknown_only_if_a_try_may_have_been_executed() {
    let (nobody, _reserved) = nobody();
    assert_eq!(submit(&client(&[nobody]), SHORT).await, Err(Failure::NoMajority));
    let (refusing, _node, _guard) = Scripted::start(1, vec![submitted(Submitted::NotProposed); 100]).await;
    assert_eq!(submit(&client(&[refusing]), SHORT).await, Err(Failure::NoMajority));
    let stopped = vec![submitted(Submitted::Stopped("disk".into())); 100];
    let (stopping, _node, _guard) = Scripted::start(1, stopped.clone()).await;
    assert_eq!(submit(&client(&[stopping]), SHORT).await, Err(Failure::NoMajority), "another node may answer");
    let (silent, _node, _guard) = Scripted::start(1, [Act::Hang]).await;
    assert_eq!(submit(&client(&[silent]), SHORT).await, Err(Failure::Unknown));
    let acts = [submitted(Submitted::Unknown)].into_iter().chain(stopped);
    let (stopping, _node, _guard) = Scripted::start(1, acts).await;
    assert_eq!(
        submit(&client(&[stopping]), SHORT).await,
        Err(Failure::Unknown),
        "the first try may have been executed"
    );
}

#[tokio::test]
async fn a_node_that_dies_with_a_request_is_replaced_by_the_next_one() {
    let (dying, _node, _guard) = Scripted::start(1, [Act::Die]).await;
    let (living, _node, _guard) = Scripted::start(2, [done()]).await;
    assert_eq!(submit(&client(&[dying, living]), LONG).await, executed(true));
}

#[tokio::test]
async fn a_borrowed_file_is_no_reason_to_leave_a_node() {
    let borrowed = vec![submitted(Submitted::Borrowed); 200];
    let (waiting, _node, _guard) = Scripted::start(1, borrowed.into_iter().chain([done()])).await;
    let (other, unused, _guard) = Scripted::start(2, [done()]).await;
    assert_eq!(submit(&client(&[waiting, other]), LONG).await, executed(false));
    assert_eq!(unused.received.lock().len(), 0);
}

#[tokio::test]
async fn a_change_of_the_members_goes_to_the_leader_and_is_never_sent_twice() {
    let changed = MemberChanged::Removed(3);
    let made = Act::Respond(Response::MembersChanged(Ok(changed)));
    let (leading, leader, _guard) = Scripted::start(2, [made, Act::Respond(Response::Unknown)]).await;
    let elsewhere = Response::NotLeader { leader: Some((2, leading)) };
    let (following, _node, _guard) = Scripted::start(1, vec![Act::Respond(elsewhere); 2]).await;
    let client = client(&[following]);
    let change = || client.change_members(MemberChange::Remove { node: 3 }, Instant::now() + LONG);
    assert_eq!(change().await, Ok(Ok(changed)));
    assert_eq!(change().await, Err(Failure::Unknown));
    assert_eq!(leader.received.lock().len(), 2);
}

#[tokio::test]
async fn the_preferred_node_gets_no_request_until_it_has_passed_a_test() {
    let usage = || Act::Respond(Response::Answer(Ok(Answer::Usage(Usage { inodes: 1, bytes: 0 }))));
    let (preferred, node, _guard) = Scripted::start(1, []).await;
    let (other, _node, _guard) = Scripted::start(2, [usage(), usage()]).await;
    let client = client(&[preferred, other]);
    let query = || client.query(&Query::Usage, Freshness::Linearizable, Instant::now() + LONG);
    client.leave(&Route::Remote(preferred));
    assert!(query().await.is_ok());
    client.test_preferred_node().await;
    assert_eq!(node.received.lock().len(), 0, "it has just failed");
    client.inner.nodes.lock().let_time_pass();
    client.test_preferred_node().await;
    assert!(query().await.is_ok(), "it did not answer the test");
    assert_eq!(node.received.lock().len(), 1);
    node.script.lock().extend([usage(), usage()]);
    client.inner.nodes.lock().let_time_pass();
    client.test_preferred_node().await;
    assert!(query().await.is_ok());
    assert_eq!(node.received.lock().len(), 3);
}
