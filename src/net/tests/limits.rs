//! Limits of what one caller can use of a server.

use super::*;
use futures_util::future::join_all;
use keelfs_base::limits::{BODY_BYTES_MAX, FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX};
use std::sync::atomic::{AtomicUsize, Ordering};

const RESPONSE_BYTES: usize = 1 << 20;
const CALLS: usize = 64;

/// Returns 1 MiB for each message; the first byte of the message's header sets the size that the server expects, in
/// halves of that. Counts the responses in memory.
#[derive(Clone, Default)]
struct LargeResponses {
    live: Arc<AtomicUsize>,
    live_max: Arc<AtomicUsize>,
}

struct Counted {
    bytes: Vec<u8>,
    live: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.live.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Handler for LargeResponses {
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        let LargeResponses { live, live_max } = self.clone();
        async move {
            // Give other calls time to start.
            tokio::time::sleep(Duration::from_millis(10)).await;
            live_max.fetch_max(live.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            Message { body: Bytes::from_owner(Counted { bytes: vec![7; RESPONSE_BYTES], live }), ..message }
        }
    }

    fn answer_bytes(&self, message: &Message) -> usize {
        expected(message)
    }
}

fn expected(message: &Message) -> usize {
    usize::from(message.header[0]) * RESPONSE_BYTES / 2 + message.header.len()
}

/// Start many calls at once and read all responses. Returns how many responses were in memory at one time at most.
async fn call_many(halves_expected: &[u8]) -> usize {
    let handler = LargeResponses::default();
    let (address, _server) = server_of(handler.clone()).await;
    let link = Link::new(identity(None, 0), address, None, Purpose::Client);
    let calls = (0..CALLS).map(|call| {
        let halves = halves_expected[call % halves_expected.len()];
        link.call(message(1, &[halves], ""), Instant::now() + Duration::from_secs(60))
    });
    for response in join_all(calls).await {
        assert_eq!(response.unwrap().body.len(), RESPONSE_BYTES);
    }
    handler.live_max.load(Ordering::SeqCst)
}

#[tokio::test]
async fn no_more_responses_are_started_than_there_is_space_for() {
    let live_max = call_many(&[2, 4]).await;
    assert!(live_max <= (16 << 20) / RESPONSE_BYTES, "{live_max} responses at one time");
}

#[tokio::test]
async fn responses_that_are_larger_than_expected_do_not_deadlock() {
    call_many(&[1]).await;
    call_many(&[0, 1, 200]).await;
}

#[tokio::test]
async fn a_response_that_is_too_large_is_refused_and_does_not_end_other_calls() {
    let (address, _server) = server().await;
    let link = Link::new(identity(None, 0), address, None, Purpose::Client);
    let other = link.start(message(9, &[200], ""), soon()).await.unwrap();
    let error = link.call(message(11, b"", ""), soon()).await.unwrap_err();
    assert!(matches!(&error, NetError::Refused { why, .. } if why.contains("too large")), "{error}");
    assert_eq!(other.await.unwrap().kind, 9);
}

#[tokio::test]
async fn a_node_may_send_larger_bodies_than_a_client() {
    let (address, _server) = server().await;
    let call = async |node, body_bytes| {
        let link = Link::new(identity(node, 1), address, None, Purpose::Client);
        link.call(message(1, b"head", vec![1; body_bytes]), soon()).await.map(drop)
    };
    assert!(call(None, BODY_BYTES_MAX).await.is_ok());
    assert!(call(Some(2), FRAME_BODY_BYTES_MAX).await.is_ok());
    let error = call(None, BODY_BYTES_MAX + 1).await.unwrap_err();
    assert!(matches!(error, NetError::Broken { .. }), "{error}");
}

/// Before the header is read.
#[tokio::test]
async fn a_first_frame_that_is_too_large_is_refused() {
    let first = message(message::KIND_HELLO, &[0; FRAME_HEADER_BYTES_MAX], "");
    let head = frame::Frame { direction: frame::Direction::Request, call: 0, message: first }.head();
    let mut both = tokio::io::join(&head[..32], tokio::io::sink());
    let refused =
        handshake::accept(&mut both, &identity(Some(1), 1), None, |_, _| Ok(())).await.unwrap_err().to_string();
    assert!(refused.starts_with("header of 4194304 bytes"), "{refused}");
}
