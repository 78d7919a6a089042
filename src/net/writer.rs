//! The writing side of a link.
//!
//! One future takes the frames from the link's queue, and writes them to the socket. Normally the link's task polls
//! that future. But a mount makes its requests on the threads that read from the kernel, and waking another thread to
//! write a request takes longer than the node needs to answer it. So a caller that has just queued a frame may poll the
//! future itself ([`Writer::write_now`]).
//!
//! A future remembers only the waker of its latest poll, and a caller does not come back to poll again. So before a
//! caller leaves, it polls with the waker of the link's task.

use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

pub(super) struct Writer {
    state: Mutex<WriterState>,
}

struct WriterState {
    /// Returns why it has ended. Whoever polls it to its end leaves that result here, for the link's task. `Gone` after
    /// the result was taken, or the writer was closed.
    writing: MaybeDone<BoxFuture<'static, String>>,
    /// The waker of the link's task. Until that task has first polled, this is a waker that does nothing. No wake-up is
    /// lost meanwhile, because the task's first poll finds all work that is left.
    task: Waker,
}

impl Writer {
    pub(super) fn new(writing: BoxFuture<'static, String>) -> Writer {
        let state = WriterState { writing: maybe_done(writing), task: Waker::noop().clone() };
        Writer { state: Mutex::new(state) }
    }

    /// Write frames in the link's task until the writing ends, and return why it has ended.
    pub(super) async fn drive(&self) -> String {
        poll_fn(|context| {
            let mut state = self.state.lock();
            state.task.clone_from(context.waker());
            let _ = state.poll(context.waker());
            // The writing may also have ended during a caller's poll.
            match Pin::new(&mut state.writing).take_output() {
                Some(why) => Poll::Ready(why),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Call `queue_frame`, and write as much as the connection takes without waiting. The link's task writes the rest.
    pub(super) fn write_now(&self, queue_frame: impl FnOnce()) {
        let Some(mut state) = self.state.try_lock() else {
            // Another thread is polling. Only queue the frame: that thread or the link's task will write it.
            queue_frame();
            return;
        };

        // Queuing the frame would wake the link's task, although this thread writes the frame. This poll replaces the
        // task's waker with one that does nothing.
        let _ = state.poll(Waker::noop());
        queue_frame();

        // Write the frame, and register the task's waker again.
        let task = state.task.clone();
        let has_ended = state.poll(&task).is_ready();
        if has_ended {
            // Only the link's task takes the result, and ends the connection.
            task.wake();
        }
    }

    /// The future owns the queue and the writing half of the connection, so this closes both.
    pub(super) fn close(&self) {
        self.state.lock().writing = MaybeDone::Gone;
    }
}

impl WriterState {
    /// `Ready`: the writing has ended.
    fn poll(&mut self, waker: &Waker) -> Poll<()> {
        match &mut self.writing {
            // Polling `Gone` would panic.
            MaybeDone::Gone => Poll::Pending,
            writing => Pin::new(writing).poll(&mut Context::from_waker(waker)),
        }
    }
}
