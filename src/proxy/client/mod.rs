//! How a request reaches a node, and how it is repeated until it has a response.
//!
//! A [`ClusterClient`] knows the addresses of the nodes, and sends each request to one node at a time, over TCP. (A
//! client in the process of a node calls that node through memory instead.) Any node accepts a command, and forwards it
//! to the leader. A *try* sends a request once ([`ClusterClient::try_at`]). A *call* repeats tries until its deadline
//! ([`ClusterClient::call`]).
//!
//! For example, a mount submits a write with the session 7 and the sequence number 12:
//!
//! 1. [`ClusterClient::submit`] wraps the command in the request `Submit`, and the first try sends it to node 1.
//! 2. Node 1 forwards the command, and then dies. The connection breaks, so the write may or may not have been
//!    executed. From now on the call is *uncertain*.
//! 3. Further tries fail to connect to node 1. So the client leaves that node, and sends the same request to node 2.
//! 4. If the first try was executed, the state machine recognizes the two numbers, and returns the stored reply.
//!    Otherwise it executes the write now.
//!
//! Invariants:
//!
//! * A command is executed at most once, because all its tries have the same session and sequence number.
//! * A failed call says what is known. If any try of a command may have been executed, the failure is
//!   [`Failure::Unknown`]. After [`Failure::NoMajority`], the command will never be executed.
//! * A command is not executed long after its program has died. The client sends a try only while the [program that
//!   waits](caller) is alive, and the leader refuses an old try as *late*. To show its age, each try carries the newest
//!   *cluster time* that the client has heard of. The refusal brings a newer time for the next try.
//! * A node that hangs does not block a call. A try has a time limit, and ends earlier if the node [falls
//!   silent](liveness), or if a read finds that it [lags](lag).
//! * A slow link makes no try fail. A read waits while responses arrive, and a command gets time for its body, and is
//!   sent only when the [`pace`] has room for it.
//!
//! This file has the loop of tries. [`parts`] defines the [`ClusterClient`], and [`requests`] has a method for each
//! kind of request. [`nodes`] chooses the node. [`members`] learns the addresses of new nodes, so that a mount survives
//! the nodes that it was started with. The [`cache`] and the modules around it avoid requests while the client has a
//! [`lease`].

mod admin;
pub mod ahead;
pub mod cache;
pub mod caller;
pub mod changes;
pub mod contents;
pub mod events;
mod idleness;
mod lag;
pub mod lease;
mod liveness;
mod members;
pub mod nodes;
pub mod pace;
mod parts;
mod reading;
mod requests;
pub mod view;

pub use parts::{ClusterClient, NoAddress};

use bytes::Bytes;
use keelfs_base::timing::{RECALL_TIME_MIN, TRY_TIME};
use keelfs_fs::{self as fs, Refusal};
use keelfs_protocol::links::{ConnectionKind, Destination, upload_time};
use keelfs_protocol::*;
use pace::Place;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep_until;

/// How often a large late command is repeated without its body, before the body is sent again.
const TRIES_WITHOUT_BODY: u32 = 16;
/// The client leaves a node at which the tries of one call have failed for this long.
const STAY_TIME: Duration = Duration::from_millis(500);
/// How long the client waits for a response after the time that it has given the node.
const GRACE: Duration = Duration::from_millis(500);
/// A large read is given up early only if its connection has delivered nothing for this long. That covers the resending
/// of lost packets on a full link.
const STALL_TIME: Duration = Duration::from_millis(1500);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) enum Route {
    Local(Arc<dyn LocalNode>),
    Remote(SocketAddr),
}

/// Which nodes the tries of a call may go to.
#[derive(Clone, Copy)]
pub(super) enum SendTo<'a> {
    AnyNode,
    Only(&'a Route),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// The request is repeated even if an earlier try may have been executed.
    Normal,
    /// As `Normal`, and a try is also given up if its node [lags](lag). This is for reads of the tree.
    AlsoIfLagging,
    /// As `Normal`, but a try may take the whole time of the call. On a slow link, a second copy of a large request
    /// would only delay the first one.
    WithoutTryLimit,
    /// For a request that takes long, or that a node would execute again.
    OnlyIfNotExecuted,
}

impl Retry {
    /// Until when the node may work on a try.
    fn end_of_try(self, target: &Route, body: &Bytes, begun: Instant, deadline: Instant) -> Instant {
        match (target, self) {
            (Route::Remote(_), Retry::Normal | Retry::AlsoIfLagging) => {
                deadline.min(begun + TRY_TIME + upload_time(body.len()))
            }
            _ => deadline,
        }
    }
}

pub(super) struct Answered<T> {
    pub(super) response: T,
    pub(super) body: Bytes,
    /// An earlier try may have been executed too.
    uncertain: bool,
    pub(super) from: Route,
}

#[derive(Default)]
struct CallProgress {
    /// Some try may have been executed.
    uncertain: bool,
    failed_tries: u32,
    /// Since when the tries at the current node have failed.
    failing_since: Option<Instant>,
    /// Where the next try goes, if the last node has named another one.
    redirect: Option<Route>,
}

impl ClusterClient {
    /// Send a request until a node answers it, or the time is up. `build_request` gets the milliseconds that the node
    /// may take for a try.
    async fn call<C: Call>(
        &self,
        send_to: SendTo<'_>,
        retry: Retry,
        build_request: impl Fn(u32) -> C,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        self.call_paced(send_to, retry, build_request, body, None, deadline).await
    }

    /// As [`ClusterClient::call`], for a request that may have a `place` among those in flight.
    async fn call_paced<C: Call>(
        &self,
        send_to: SendTo<'_>,
        retry: Retry,
        build_request: impl Fn(u32) -> C,
        body: &Bytes,
        mut place: Option<Place<'_>>,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        let may_repeat_elsewhere = matches!(send_to, SendTo::AnyNode) && retry != Retry::OnlyIfNotExecuted;
        let is_read = retry == Retry::AlsoIfLagging;
        let is_large_command = C::IS_COMMAND && ConnectionKind::of(body) == ConnectionKind::Bulk;
        let mut progress = CallProgress::default();

        while Instant::now() < deadline {
            let target = self.choose_node(send_to, retry, &mut progress).ok_or(Failure::NoMajority)?;
            let begun = Instant::now();
            let until = retry.end_of_try(&target, body, begun, deadline);

            let heard_before_try = self.heard_time();
            // The cluster time in a command proves that its program was still alive at that time. So build the request
            // first, and check the program afterwards. In the other order, the leader could accept a command with a
            // time from after its program's death.
            let request = self.as_borrower(build_request(wait_ms(until)));
            if C::IS_COMMAND && caller::is_gone() {
                break;
            }

            let lane = ConnectionKind::of_request(&request, body);
            let should_move = async {
                tokio::select! {
                    biased;
                    () = self.falls_silent(&target, lane), if may_repeat_elsewhere => {}
                    // The test for lag can be wrong, and must not interrupt a long read forever. So a call gives up at
                    // most one try for lag, which makes the call uncertain.
                    () = self.falls_behind(&target), if is_read && !progress.uncertain => {}
                    else => std::future::pending().await,
                }
                // Both tests can fail only because this client's reads fill its link.
                self.until_stalled(&target, lane).await;
            };
            let mut tried = tokio::select! {
                biased;
                tried = self.send_once::<C>(&target, request, body, deadline.min(until + GRACE)) => tried,
                () = should_move => Err(TryError::Unknown),
            };
            if is_large_command && self.may_be_late(&tried, heard_before_try) {
                tried = Box::pin(self.try_without_body(&target, &build_request, deadline)).await;
            }

            match tried {
                Ok((response, body)) => {
                    if let Some(place) = place {
                        place.complete();
                    }
                    return Ok(Answered { response, body, uncertain: progress.uncertain, from: target });
                }
                // The node is not at fault, so stay with it. During a longer pause, the borrower could get a new
                // delegation.
                Err(TryError::Borrowed) if has_time_for_recall(deadline) => {
                    // Commands for other files must not wait for the delegation too.
                    place = None;
                    progress.failing_since = None;
                    sleep_until((begun + PAUSE_MIN).into()).await;
                    continue;
                }
                Err(error) => self.handle_error::<C>(error, &target, &mut progress)?,
            }
            if progress.uncertain && retry == Retry::OnlyIfNotExecuted {
                break;
            }

            progress.failed_tries += 1;
            let has_hung = has_hung(begun, until);
            self.leave_if_failing(&target, has_hung, &mut progress);
            if has_hung && C::IS_COMMAND {
                Box::pin(self.skip_lagging_nodes(&target, deadline)).await;
            }
            sleep_until(deadline.min(Instant::now() + pause(progress.failed_tries)).into()).await;
        }
        Err(if progress.uncertain { Failure::Unknown } else { Failure::NoMajority })
    }

    fn choose_node(&self, send_to: SendTo, retry: Retry, progress: &mut CallProgress) -> Option<Route> {
        if let SendTo::Only(required) = send_to {
            return Some(required.clone());
        }
        let detour = if retry == Retry::AlsoIfLagging { self.detour() } else { None };
        progress.redirect.take().or(detour).or_else(|| self.target())
    }

    /// Prepare the next try after this error. `Err`: no further try can help.
    fn handle_error<C: Call>(
        &self,
        error: TryError,
        target: &Route,
        progress: &mut CallProgress,
    ) -> Result<(), Failure> {
        let may_have_changed = progress.uncertain && C::IS_COMMAND;
        match error {
            TryError::Unreadable { why } => return Err(Failure::Damaged(why)),
            // A refusal says that nothing was changed.
            TryError::Unsupported if !may_have_changed => return Err(Refusal::Unsupported.into()),
            // The response to a command has no way to say `Denied`, so this arm need not check `may_have_changed`.
            TryError::Denied => return Err(Refusal::NotPermitted.into()),
            // The node of this process has stopped, so this process is ending.
            TryError::Stopped { why } if matches!(target, Route::Local(_)) => {
                return Err(if progress.uncertain { Failure::Unknown } else { Failure::Stopped(why) });
            }
            TryError::Borrowed => return Err(if may_have_changed { Failure::Unknown } else { Failure::Borrowed }),

            TryError::NotLeader { leader: Some((_, address)) } => progress.redirect = Some(Route::Remote(address)),
            TryError::NotLeader { leader: None } | TryError::Late => {}
            TryError::NoMajority | TryError::Unavailable(_) | TryError::Stopped { .. } => match target {
                // The node of this process cannot be left. But a witness names another node to try.
                Route::Local(server) => progress.redirect = server.data_node().map(Route::Remote),
                Route::Remote(_) => self.leave(target),
            },
            TryError::Unknown | TryError::Unsupported => progress.uncertain = true,
        }
        Ok(())
    }

    /// One quick failure is no reason to leave, because a healthy node ends a try when it learns of a new leader.
    fn leave_if_failing(&self, target: &Route, has_hung: bool, progress: &mut CallProgress) {
        let now = Instant::now();
        let failing_since = *progress.failing_since.get_or_insert(now);
        let keeps_failing = now >= failing_since + STAY_TIME;
        if has_hung || keeps_failing {
            self.leave(target);
            progress.failing_since = None;
        }
    }

    fn heard_time(&self) -> Option<fs::ClusterTime> {
        *self.inner.links.heard.lock()
    }

    /// The refusal of a late try arrives as `NotLeader` without a leader, as other failures do, but always brings a
    /// newer cluster time.
    fn may_be_late<T>(&self, tried: &Result<T, TryError>, heard_before_try: Option<fs::ClusterTime>) -> bool {
        matches!(tried, Err(TryError::NotLeader { leader: None })) && self.heard_time() > heard_before_try
    }

    /// Repeat a large late command, whose body the leader has kept (see [`keelfs_protocol::BODY_DROPPED`]).
    ///
    /// If the leader no longer has the body, or the tries stay late, this returns `NotLeader`, so that
    /// [`ClusterClient::call`] tries again with the body.
    async fn try_without_body<C: Call>(
        &self,
        target: &Route,
        build_request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        let until = deadline.min(Instant::now() + TRY_TIME);
        for _ in 0..TRIES_WITHOUT_BODY {
            let heard_before_try = self.heard_time();
            let request = build_request(wait_ms(until));
            if caller::is_gone() || Instant::now() >= until {
                break;
            }
            match self.try_at(target, request, &Bytes::new(), deadline.min(until + GRACE)).await {
                Ok((response, _)) if C::may_lack_body(&response) => break,
                tried if self.may_be_late(&tried, heard_before_try) => {}
                tried => return tried,
            }
        }
        Err(TryError::NotLeader { leader: None })
    }

    /// The node in use. `None`: the client has no address.
    fn target(&self) -> Option<Route> {
        match &self.inner.local_node {
            Some(server) => Some(Route::Local(server.clone())),
            None => self.inner.nodes.lock().current().map(Route::Remote),
        }
    }

    /// Use the next node instead of this one, for all calls. The node of this process is never left.
    fn leave(&self, target: &Route) {
        if let Route::Remote(address) = target {
            self.inner.nodes.lock().leave(*address);
            self.inner.node_changed.notify_one();
            self.end_detour();
        }
    }

    /// Wait while this connection to the node still delivers large responses.
    async fn until_stalled(&self, target: &Route, lane: ConnectionKind) {
        if let Route::Remote(address) = *target {
            self.inner.links.link(Destination { address, node: None, lane }).until_quiet(STALL_TIME).await;
        }
    }

    // --- single tries

    async fn try_at<C: Call>(
        &self,
        target: &Route,
        request: C,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        self.send_once::<C>(target, self.as_borrower(request), body, deadline).await
    }

    /// As [`ClusterClient::try_at`], for a request from [`ClusterClient::as_borrower`].
    async fn send_once<C: Call>(
        &self,
        target: &Route,
        request: Request,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        let (response, response_body) = match target {
            Route::Local(server) => server.answer_client(request, body.clone()).await,
            Route::Remote(address) => {
                let to =
                    Destination { address: *address, node: None, lane: ConnectionKind::of_request(&request, body) };
                self.inner.links.send(to, request, body.clone(), deadline).await?
            }
        };
        Ok((C::from_response(response)?, response_body))
    }
}

/// Whether a failed try has used nearly all of its time, from `begun` to `until`, unless that time was short anyway.
fn has_hung(begun: Instant, until: Instant) -> bool {
    let now = Instant::now();
    // The time for a body does not count: a connection that drops large packets breaks before that time is over.
    let has_used_its_time = now + GRACE >= until.min(begun + TRY_TIME);
    let has_taken_long = now >= begun + STAY_TIME;
    has_used_its_time && has_taken_long
}

/// A shorter try would probably time out, and the call would then report a missing majority instead of the delegation.
fn has_time_for_recall(deadline: Instant) -> bool {
    Instant::now() + 2 * RECALL_TIME_MIN < deadline
}

fn pause(failed_tries: u32) -> Duration {
    if failed_tries == 1 {
        return Duration::ZERO;
    }
    // The limit of 10 only keeps the shift from overflowing.
    let doublings = (failed_tries - 2).min(10);
    PAUSE_MIN.saturating_mul(1 << doublings).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests;
