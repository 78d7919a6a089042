//! Time limits on a slow link.

use super::*;
use frame::{Direction, Frame, Outgoing, WriteDeadline};
use tokio::io::{AsyncRead, AsyncWrite, duplex};
use tokio::time::sleep;

/// Forward so many bytes at this interval.
async fn trickle(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, bytes: usize, interval: Duration) {
    let mut buffer = vec![0; bytes];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
        sleep(interval).await;
    }
}

/// Whether a response of 2 MiB is written, and whether it is read, at this rate in bytes per second.
async fn transfer_at(rate: usize) -> (bool, bool) {
    let (mut write, from) = duplex(rate);
    let (to, mut read) = duplex(2 << 20);
    tokio::spawn(trickle(from, to, rate, Duration::from_secs(1)));
    let (queue, mut frames) = tokio::sync::mpsc::channel(1);
    let frame = Frame { direction: Direction::Response, call: 1, message: message(1, b"", vec![7; 2 << 20]) };
    assert!(queue.send(Outgoing { frame, permits: Vec::new() }).await.is_ok());
    drop(queue);
    let writing = frame::write_frames(&mut write, &mut frames, WriteDeadline::MinimumRate);
    let (written, read) = tokio::join!(writing, frame::read_frame(&mut read));
    (written.is_ok(), read.is_ok())
}

#[tokio::test(start_paused = true)]
async fn a_frame_may_be_slow_but_must_keep_moving() {
    assert_eq!(transfer_at(16 << 10).await, (true, true));
    assert_eq!(transfer_at(1 << 10).await, (false, false));
}

#[tokio::test]
async fn a_call_without_a_response_ends_while_other_calls_get_large_ones() {
    let (address, _server) = server().await;
    let link = Link::new(identity(None, 0), address, None, Purpose::Client);
    link.call(message(1, b"", ""), soon()).await.unwrap();
    let others = async {
        let end = soon();
        while Instant::now() < end {
            link.call(message(1, b"", vec![7; 64 << 10]), soon()).await.unwrap();
        }
    };
    let unanswered = link.call(message(12, b"", ""), Instant::now() + Duration::from_millis(500));
    tokio::select! {
        result = unanswered => assert!(matches!(result, Err(NetError::Timeout { .. }))),
        () = others => panic!("the call has not ended"),
    }
}

#[tokio::test]
async fn an_aborted_link_for_entries_drops_what_the_kernel_has_not_sent() {
    let (address, _server) = server().await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let link = Link::new(identity(Some(2), 1), proxy.local_addr().unwrap(), Some(1), Purpose::Append);
    let forward_one_call = async || {
        let mut call = std::pin::pin!(link.call(message(1, b"", ""), soon()));
        let (accepted, _) = tokio::select! {
            accepted = proxy.accept() => accepted.unwrap(),
            result = &mut call => panic!("the call has made no new connection: {result:?}"),
        };
        let (mut from, mut to) = (accepted, TcpStream::connect(address).await.unwrap());
        tokio::select! {
            result = tokio::io::copy_bidirectional(&mut from, &mut to) => panic!("the connection has ended: {result:?}"),
            result = call => result.unwrap(),
        };
        from
    };

    // Nobody reads this request, so most of it stays with the sender.
    let mut stalled = forward_one_call().await;
    let response = link.start(message(1, b"", vec![7; 4 << 20]), soon()).await.unwrap();
    stalled.peek(&mut [0]).await.unwrap();
    link.abort();
    let error = response.await.unwrap_err();
    assert!(matches!(error, NetError::Broken { .. }) && error.may_have_arrived(), "{error}");
    let rest = tokio::io::copy(&mut stalled, &mut tokio::io::sink()).await;
    assert_eq!(rest.map_err(|error| error.kind()), Err(std::io::ErrorKind::ConnectionReset));

    forward_one_call().await;
}
