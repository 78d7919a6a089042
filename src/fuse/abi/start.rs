//! Begins the task of a request on the thread that has read the request from the kernel.
//!
//! Spawning the task would wake another thread, but most answers come from memory, so most tasks end in their first
//! poll. A task that must wait is spawned only when it is woken. It is usually woken by the runtime's own thread, which
//! has just read the response of a node, so that spawn wakes no other thread.

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use tokio::runtime::Handle;

/// The waker of a task's first poll. It hands the task to the runtime.
struct TaskWaker {
    runtime: Handle,
    state: Mutex<TaskState>,
}

enum TaskState {
    FirstPoll,
    Pending(BoxFuture<'static, ()>),
    /// If the task was pending, the runtime has it now.
    Woken,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let before = std::mem::replace(&mut *self.state.lock(), TaskState::Woken);
        if let TaskState::Pending(task) = before {
            self.runtime.spawn(task);
        }
    }
}

pub enum Started {
    Finished,
    Waiting,
}

/// Poll a task once on this thread, and leave the rest to the runtime.
pub fn start(runtime: &Handle, mut task: BoxFuture<'static, ()>) -> Started {
    let _context = runtime.enter();
    let task_waker = Arc::new(TaskWaker { runtime: runtime.clone(), state: Mutex::new(TaskState::FirstPoll) });
    let waker = Waker::from(task_waker.clone());
    if task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
        return Started::Finished;
    }

    let before = std::mem::replace(&mut *task_waker.state.lock(), TaskState::Pending(task));
    // A wake-up during the first poll has found no task to spawn.
    if matches!(before, TaskState::Woken) {
        waker.wake();
    }
    Started::Waiting
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_task_ends_whether_it_is_woken_during_its_first_poll_or_later() {
        for is_woken_at_once in [false, true] {
            let ((go, wait), (end, ended)) = (oneshot::channel(), oneshot::channel());
            let task = async move {
                if is_woken_at_once {
                    let mut polls = 0..;
                    let once = |context: &mut Context| match polls.next() {
                        Some(0) => {
                            context.waker().wake_by_ref();
                            std::task::Poll::Pending
                        }
                        _ => std::task::Poll::Ready(()),
                    };
                    std::future::poll_fn(once).await;
                }
                end.send(wait.await).unwrap();
            };
            start(&Handle::current(), Box::pin(task));
            go.send(7).unwrap();
            assert_eq!(ended.await, Ok(Ok(7)));
        }
    }
}
