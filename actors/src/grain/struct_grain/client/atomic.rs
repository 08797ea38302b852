//! The future of an atomic call.

use std::fmt;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use serde_json::value::RawValue;
use smol_str::SmolStr;

use super::parts::{AtomicParts, Collected, Refused, Results};
use crate::call::atomic::refused_part;
use crate::call::call_error::{CallError, refusal_json};
use crate::call::metadata::{MetadataKey, MetadataValue};
use crate::call::request_error::RequestError;
use crate::node::context::ClusterContext;
use crate::request::atomic::{Options, Plan};
use crate::runtime::boxed::SyncFuture;

/// An atomic call, which [`ClusterContext::atomically`] returns.
///
/// It borrows nothing, and is sent when it is first polled. Options that are set after that have no effect. If it is
/// dropped after that, it still changes all its grains or none.
#[must_use = "an atomic call does nothing unless it is awaited"]
pub struct AtomicRequest<P> {
    /// `None` once the call has ended.
    parts: Option<P>,
    untyped: UntypedAtomic,
}

struct UntypedAtomic {
    cluster: ClusterContext,
    parts: Collected,
    options: Options,
    sent: Option<SyncFuture<'static, Ended>>,
}

enum Ended {
    Succeeded(Results),
    /// The error of a call that has this [order](Plan::order).
    Failed(RequestError, Vec<usize>),
}

impl ClusterContext {
    /// Calls several stored struct grains in one transaction: all of them change, or none does. With only reads, it
    /// sees all grains at one instant.
    ///
    /// ```
    /// use gristmill::{CallError, ClusterContext};
    ///
    /// # #[derive(Debug, thiserror::Error, serde::Serialize, serde::Deserialize)]
    /// # #[error("too little money")]
    /// # pub struct TooLittle;
    /// # #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    /// # pub struct Account(u64);
    /// # #[gristmill::grain]
    /// # impl Account {
    /// #     pub fn withdraw(&mut self, cents: u64) -> Result<u64, TooLittle> {
    /// #         self.0 = self.0.checked_sub(cents).ok_or(TooLittle)?;
    /// #         Ok(self.0)
    /// #     }
    /// #     pub fn deposit(&mut self, cents: u64) {
    /// #         self.0 += cents;
    /// #     }
    /// # }
    /// async fn transfer(context: &ClusterContext, key: &str) -> Result<u64, CallError<TooLittle>> {
    ///     let alice = AccountClient::new(context, "alice");
    ///     let bob = AccountClient::new(context, "bob");
    ///     let (left, ()) = context.atomically((alice.withdraw(5), bob.deposit(5))).once(key).await?;
    ///     Ok(left)
    /// }
    /// ```
    ///
    /// There can be up to 16 [parts](AtomicParts), each for a different grain. If one refuses or fails, all are undone.
    /// Their SQL statements and durable calls take effect in the order of the arguments.
    ///
    /// **The methods run in the order of their grains' kinds and names, and may run more than once.** At most one
    /// attempt commits. They cannot await other grains. Each grain makes no other change until the commit, so send a
    /// [durable call](crate::Turn::send) to a hot grain instead.
    ///
    /// A change cannot make an atomic call. A job uses [`Job::atomically`](crate::durable::Job::atomically). The guide
    /// `docs/guide/atomic.md` lists what cannot take part.
    #[doc(alias("transaction", "multi-grain transaction", "ACID"))]
    pub fn atomically<P: AtomicParts>(&self, parts: P) -> AtomicRequest<P> {
        AtomicRequest { untyped: UntypedAtomic::new(self, Collected::of(&parts)), parts: Some(parts) }
    }
}

impl<P> AtomicRequest<P> {
    /// Sets an idempotency key, so that the call takes effect only once. See
    /// [`Request::once`](crate::calls::Request::once).
    ///
    /// The key belongs to the grain and the method of the first argument. Reusing it there with other parts or
    /// arguments fails. A call with only reads ignores it.
    #[doc(alias = "idempotency key")]
    pub fn once(mut self, key: impl AsRef<str>) -> Self {
        self.untyped.options.key = Some(SmolStr::new(key));
        self
    }

    /// Sets the timeout of the call, including its retries. By default it is the shortest one that a part has set, or
    /// else that of [any call](crate::calls::Request::deadline).
    #[doc(alias = "timeout")]
    pub fn deadline(mut self, timeout: Duration) -> Self {
        self.untyped.options.timeout = Some(timeout);
        self
    }

    /// Sets a value of the [metadata](MetadataKey) of each part that has not set it itself.
    #[expect(clippy::needless_pass_by_value, reason = "as for the arguments of a call")]
    pub fn with<V: MetadataValue>(mut self, key: MetadataKey<V>, value: V) -> Self {
        self.untyped.options.metadata.set(key, &value);
        self
    }
}

// The parts are never polled.
impl<P> Unpin for AtomicRequest<P> {}

impl<P: AtomicParts> Future for AtomicRequest<P> {
    type Output = Result<P::Output, CallError<P::Refusal>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let ended = ready!(this.untyped.poll(context));
        let Some(parts) = this.parts.take() else { return Poll::Pending };
        Poll::Ready(match ended {
            Ended::Succeeded(mut results) => parts.__output(&mut results).map_err(CallError::Failed),
            Ended::Failed(error, order) => {
                let refused = refusal_of(&error).map(|(position, json)| Refused::new(position, &order, json));
                let refusal = refused.and_then(|mut refused| parts.__refusal(&mut refused));
                Err(refusal.map_or(CallError::Failed(error), CallError::Refused))
            }
        })
    }
}

impl UntypedAtomic {
    fn new(cluster: &ClusterContext, parts: Collected) -> Self {
        Self { cluster: cluster.clone(), parts, options: Options::default(), sent: None }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Ended> {
        let Self { cluster, parts, options, sent } = self;
        let start = || {
            let plan = take(parts).into_parts().and_then(|parts| Plan::new(cluster, parts));
            Box::pin(run(plan, take(options))) as _
        };
        sent.get_or_insert_with(start).as_mut().poll(context)
    }
}

async fn run(plan: Result<Plan, RequestError>, options: Options) -> Ended {
    let plan = match plan {
        Ok(plan) => plan,
        Err(error) => return Ended::Failed(error, Vec::new()),
    };
    let results = results_of(&plan, &options).await;
    match results.and_then(|results| Results::new(results, &plan.order).ok_or_else(unexpected_reply)) {
        Ok(results) => Ended::Succeeded(results),
        Err(error) => Ended::Failed(error, plan.order),
    }
}

/// Makes the call, and returns the JSON of each result in the order of the visits.
pub(crate) async fn results_of(plan: &Plan, options: &Options) -> Result<Vec<Box<RawValue>>, RequestError> {
    serde_json::from_slice(&plan.run(options).await?).map_err(|_| unexpected_reply())
}

/// The position of the visit that has refused, and the JSON of its refusal.
pub(crate) fn refusal_of(error: &RequestError) -> Option<(usize, &str)> {
    let RequestError::Rejected(rejection) = error else { return None };
    refused_part(rejection).zip(refusal_json(error))
}

fn unexpected_reply() -> RequestError {
    let expected = "the results of an atomic call".into();
    RequestError::UnexpectedReply { expected, problem: "it does not have one for each part".into() }
}

impl<P> fmt::Debug for AtomicRequest<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AtomicRequest").finish_non_exhaustive()
    }
}
