use super::*;
use crate::base::types::*;
use bytes::BytesMut;
use keelfs_base::limits::FRAME_BODY_BYTES_MAX;
use keelfs_fs::{ClusterTime, Command, Request, Timestamp};
use keelfs_log::{Body, EntryId};
use openraft::EntryPayload;
use std::sync::Arc;

fn entry(index: u64, body: Bytes) -> Entry {
    let (cluster, wall) = (ClusterTime(index), Timestamp::default());
    let stamped = Stamped { cluster, wall, request: Request::sessionless(Command::Tick) };
    let command = payload::encode_command(&stamped).unwrap();
    let proposal = Proposal { command, stamped: Arc::new(stamped), body: Body::Bytes(body) };
    Entry { log_id: log_id(EntryId { term: 2, node: 1, index }), payload: EntryPayload::Normal(proposal) }
}

fn request() -> AppendRequest {
    let id = |index| log_id(EntryId { term: 2, node: 1, index });
    AppendRequest {
        vote: Vote::new_committed(2, 1),
        prev_log_id: Some(id(4)),
        leader_commit: Some(id(3)),
        entries: vec![
            entry(5, Bytes::from_static(b"five")),
            entry(6, Bytes::new()),
            Entry { log_id: id(7), payload: EntryPayload::Blank },
            entry(8, Bytes::from(vec![8; 1000])),
        ],
    }
}

#[test]
fn entries_arrive_unchanged_and_without_a_copy() {
    let message = append_message(&request()).unwrap();
    let back = append_request(&message).unwrap();
    assert_eq!(back.entries, request().entries);
    assert_eq!((back.vote, back.prev_log_id, back.leader_commit), {
        let sent = request();
        (sent.vote, sent.prev_log_id, sent.leader_commit)
    });
    let EntryPayload::Normal(Proposal { body: Body::Bytes(last), .. }) = &back.entries[3].payload else { panic!() };
    assert!(message.body.as_ptr_range().contains(&last.as_ptr()), "a copy was made");
}

#[test]
fn wrong_lengths_are_refused() {
    let good = append_message(&request()).unwrap();
    let shorter = Message { body: good.body.slice(1..), ..good.clone() };
    let longer = Message { body: [&good.body[..], b"x"].concat().into(), ..good.clone() };
    let cut = Message { header: good.header.slice(..good.header.len() - 1), ..good };
    for bad in [shorter, longer, cut] {
        assert!(append_request(&bad).is_err());
    }
    let mut without_body = entry(5, Bytes::new());
    let EntryPayload::Normal(proposal) = &mut without_body.payload else { panic!() };
    proposal.body = Body::Absent(10);
    assert!(append_message(&AppendRequest { entries: vec![without_body], ..request() }).is_err());
}

#[test]
fn items_are_separated_where_they_were_joined() {
    let sent = vec![Bytes::from_static(b"a"), Bytes::new(), Bytes::from(vec![7; 100_000])];
    let mut body = BytesMut::new();
    assert!(sent.iter().all(|item| push_item(&mut body, item)));
    assert!(!push_item(&mut body, &Bytes::from(vec![0; FRAME_BODY_BYTES_MAX])), "it does not fit in a frame");
    let body = body.freeze();
    assert_eq!(items(body.clone()).unwrap(), sent);
    assert!(items(body.slice(..body.len() - 1)).is_err());
}
