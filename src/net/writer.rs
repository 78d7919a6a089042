//! The writing side of a link: one future that writes the queued frames, and that two parties may poll.
//!
//! Normally the link's task polls that future. But a mount makes its requests on the threads that read from the kernel,
//! and waking another thread to write a request takes longer than the node needs to answer it. So a caller that has
//! just queued a frame may poll the future itself, and so write the frame on its own thread.
//!
//! The socket and the queue wake whoever polled last. So a caller's last poll uses the waker of the link's task, which
//! then continues if the socket was full.

use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// Lets the link's task and the callers poll the writing future in turn.
pub(super) struct Writer {
    state: Mutex<WriterState>,
}

struct WriterState {
    /// Writes the queued frames, and returns why it has ended. `Gone` after the writer was closed.
    writing: MaybeDone<BoxFuture<'static, String>>,
    /// Wakes the link's task.
    task: Waker,
}

impl Writer {
    pub(super) fn new(writing: BoxFuture<'static, String>) -> Writer {
        let state = WriterState { writing: maybe_done(writing), task: Waker::noop().clone() };
        Writer { state: Mutex::new(state) }
    }

    /// Write frames until the writing ends, and return why it has ended. The link's task calls this.
    pub(super) async fn drive(&self) -> String {
        poll_fn(|context| {
            let mut state = self.state.lock();
            state.task.clone_from(context.waker());
            let _ = state.poll(context.waker());
            // The writing may also have ended during a caller's poll, so the result comes from the stored output.
            match Pin::new(&mut state.writing).take_output() {
                Some(why) => Poll::Ready(why),
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Call `queue`, which queues a frame, and write as much as the connection takes without waiting. The link's task
    /// writes the rest.
    pub(super) fn write_now(&self, queue: impl FnOnce()) {
        let Some(mut state) = self.state.try_lock() else {
            // Another thread is polling. The frame takes the usual way through the queue.
            queue();
            return;
        };

        // Register a waker that does nothing, so that the new frame does not wake the link's task.
        let _ = state.poll(Waker::noop());
        queue();

        // Write the frame, and register the task's waker again.
        let task = state.task.clone();
        let has_ended = state.poll(&task).is_ready();
        if has_ended {
            task.wake();
        }
    }

    /// Close the queue and this direction of the connection.
    pub(super) fn close(&self) {
        self.state.lock().writing = MaybeDone::Gone;
    }
}

impl WriterState {
    /// Write what can be written now. `Ready`: the writing has ended.
    fn poll(&mut self, waker: &Waker) -> Poll<()> {
        match &mut self.writing {
            MaybeDone::Gone => Poll::Pending,
            writing => Pin::new(writing).poll(&mut Context::from_waker(waker)),
        }
    }
}
