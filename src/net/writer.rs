//! The writing side of a link. The link's task drives it, and so may a caller that has just queued a frame.
//!
//! A mount makes its requests on the threads that read from the kernel. Waking another thread to write one takes longer
//! than the node needs to answer it.

use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

pub(super) struct Writer(Mutex<WriterState>);

struct WriterState {
    /// Writes the queued frames. Returns why it has ended.
    writing: MaybeDone<BoxFuture<'static, String>>,
    task: Waker,
}

impl Writer {
    pub(super) fn new(writing: BoxFuture<'static, String>) -> Writer {
        Writer(Mutex::new(WriterState { writing: maybe_done(writing), task: Waker::noop().clone() }))
    }

    /// For the link's task. Returns why the writing has ended.
    pub(super) async fn drive(&self) -> String {
        poll_fn(|context| {
            let mut state = self.0.lock();
            state.task.clone_from(context.waker());
            let _ = state.poll(context.waker());
            Pin::new(&mut state.writing).take_output().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Queue a frame, and write as much as the connection takes without waiting. The link's task writes the rest.
    pub(super) fn write_now(&self, queue: impl FnOnce()) {
        let Some(mut state) = self.0.try_lock() else { return queue() };
        // So that the queue does not wake the task.
        let _ = state.poll(Waker::noop());
        queue();
        let task = state.task.clone();
        if state.poll(&task).is_ready() {
            task.wake();
        }
    }

    /// Close the queue and this direction of the connection.
    pub(super) fn close(&self) {
        self.0.lock().writing = MaybeDone::Gone;
    }
}

impl WriterState {
    fn poll(&mut self, waker: &Waker) -> Poll<()> {
        match &mut self.writing {
            MaybeDone::Gone => Poll::Pending,
            writing => Pin::new(writing).poll(&mut Context::from_waker(waker)),
        }
    }
}
