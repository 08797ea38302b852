//! Presence: the calls that tell a grain when the reader of a stream has come and gone.
//!
//! The task of the stream makes both, so they are ordered, survive a cancelled opening, and end with the activation.
//!
//! The second call is made only if the first has succeeded, and is retried after a transient error. A reader on a node
//! of version 0.1.2 sends no heartbeats, so its silence is noticed only when its stream expires, after 30 s.

use std::cell::RefCell;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_messages::ClusterIdentity;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::call::{ErrorCode, GrainError, Reply, Running};
use crate::grain::GrainContext;
use crate::grain::own_call::{OwnCall, OwnMailbox};
use crate::grain::stream::Opening;
use crate::grain::struct_grain::client::request::Request;
use crate::grain::struct_grain::shared::definition::{GrainState, View};
use crate::telemetry::unhandled::ErrorSource;

/// The backoff after a transient failure of `left`.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// What the method of the stream that is being opened has asked for. All reads share one view.
    static REQUESTED: RefCell<Vec<Result<Presence, GrainError>>>;
}

pub(super) struct Presence {
    joined: OwnCall,
    left: OwnCall,
}

struct Tracker {
    mailbox: OwnMailbox,
    identity: Arc<ClusterIdentity>,
    /// The `left` of each `joined` that has succeeded.
    owed: Vec<OwnCall>,
}

impl<G: GrainState> View<G> {
    /// Calls the change `joined` of this grain before the stream begins, and `left` when it has ended or its reader is
    /// gone, as in `view.track_presence(view.me().joined(user.clone()), view.me().left(user))`.
    ///
    /// Neither runs if the stream's method returns an error. If `joined` returns one, the reader gets that instead of
    /// the stream, and `left` does not run. A user may have several streams, also briefly while one is
    /// [reopened](crate::calls::StreamRequest::follow), so count them.
    ///
    /// `left` does not run when the activation ends. Keep presence in a `#[serde(skip)]` field, or in a memory grain
    /// that is not `movable`: readers join the next activation when they open their streams again.
    ///
    /// # Panics
    /// In a grain, unless a method that returns a stream calls it before it returns. In a unit test, it does nothing.
    pub fn track_presence<T, E, U, F>(&self, joined: Request<T, E>, left: Request<U, F>) {
        let joined = joined.into_own(self.identity(), "`track_presence`");
        let left = left.into_own(self.identity(), "`track_presence`");
        let presence = joined.and_then(|joined| Ok(Presence { joined, left: left? }));
        let is_opening = REQUESTED.try_with(|requested| requested.borrow_mut().push(presence)).is_ok();
        assert!(is_opening || !Running::is_grain(), "call `track_presence` in a stream's method, before it returns");
    }
}

/// Runs the method of a stream, and returns the presence that it wants tracked.
pub(super) async fn requested_by(
    method: impl Future<Output = Result<(), GrainError>>,
) -> Result<Vec<Presence>, GrainError> {
    let collect = async {
        method.await?;
        REQUESTED.with(RefCell::take).into_iter().collect()
    };
    REQUESTED.scope(RefCell::default(), collect).await
}

/// Like [`Opening::start`], and waits until the reader has joined.
pub(super) async fn start_tracked(
    opening: Opening,
    context: &GrainContext,
    presences: Vec<Presence>,
    serve: Pin<Box<dyn Future<Output = Result<Reply, GrainError>> + Send>>,
) -> Result<Reply, GrainError> {
    let identity = Arc::clone(&context.identity);
    let mut tracker = Tracker { mailbox: OwnMailbox::of(context), identity, owed: Vec::new() };
    let departure = opening.watch_reader(context);
    let (opener, joined) = oneshot::channel();
    let task = async move {
        let result = tracker.join(presences).await;
        let has_joined = result.is_ok();
        if opener.send(result).is_ok() && has_joined {
            tokio::select! {
                biased;
                served = AssertUnwindSafe(serve).catch_unwind() => {
                    if let Err(panic) = served {
                        let telemetry = &tracker.mailbox.node().telemetry;
                        telemetry.unhandled_panic(ErrorSource::Stream, &tracker.identity, &*panic);
                    }
                }
                () = departure => {}
            }
        }
        tracker.leave().await;
    };

    let reply = opening.start(context, Box::pin(task));
    joined.await.unwrap_or_else(|_| Err(deactivating()))?;
    Ok(reply)
}

impl Tracker {
    async fn join(&mut self, presences: Vec<Presence>) -> Result<(), GrainError> {
        for Presence { joined, left } in presences {
            self.mailbox.call(joined.envelope()).await.ok_or_else(deactivating)??;
            self.owed.push(left);
        }
        Ok(())
    }

    async fn leave(&self) {
        for left in self.owed.iter().rev() {
            while let Some(Err(error)) = self.mailbox.call(left.envelope()).await {
                let telemetry = &self.mailbox.node().telemetry;
                telemetry.own_call_failed(ErrorSource::Presence, &self.identity, left.method, &error);
                if !error.is_transient() {
                    break;
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// The reader retries this error.
fn deactivating() -> GrainError {
    GrainError::new(ErrorCode::Unavailable, "the grain is being deactivated")
}
