use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::KindName;

use crate::call::ActivationHandle;
use crate::grain::cell::{Cell, Make};
use crate::grain::hosted::{HostedCall, HostedHandle};
use crate::grain::settings::{KindSettings, OnPanic};
use crate::grain::{Grain, GrainContext};
use crate::node::index::key::Key;
use crate::node::index::{AnyIndex, Index};
use crate::request::GrainClient;

/// A guess: 100 KiB of small messages.
const DEFAULT_MAILBOX: usize = 1_000;

/// A kind of grain that a member hosts: its name, how an activation is made, and its limits.
#[derive(Clone)]
pub struct Kind {
    name: KindName,
    settings: Arc<KindSettings>,
    open: Arc<Open>,
    pub(crate) indexes: Vec<AnyIndex>,
}

type Open = dyn Fn(Arc<KindSettings>, GrainContext) -> Arc<dyn ActivationHandle> + Send + Sync;

impl Kind {
    /// A kind whose activations are made by `factory`.
    #[must_use]
    pub fn new<G: Grain>(name: impl Into<KindName>, factory: impl Fn() -> G + Send + Sync + 'static) -> Self {
        let make: Make<G> = Arc::new(factory);
        Self::opened_by(name.into(), false, move |settings, context| Cell::new(settings, context, Arc::clone(&make)))
    }

    /// A kind whose activations are ractor actors, made by `factory`. The [`GrainContext`] is their argument, and each
    /// message comes as a [`HostedCall`]. An actor that panics or returns an error ends. `factory` has to return at
    /// once: what takes time belongs into `pre_start`. Its errors are treated like those of
    /// [`on_activate`](Grain::on_activate), if they are a [`GrainError`](crate::GrainError), or become one with `?`.
    ///
    /// It gets each message that is taken in, also when the caller has given up meanwhile: see
    /// [`Call::time_left`](crate::Call::time_left). An idle ractor actor takes about 7 KB, an idle [`Grain`] less than
    /// 1 KB.
    #[must_use]
    pub fn actor<A>(name: impl Into<KindName>, factory: impl Fn() -> A + Send + Sync + 'static) -> Self
    where
        A: ractor::Actor<Arguments = Arc<GrainContext>>,
        A::Msg: From<HostedCall>,
    {
        Self::opened_by(name.into(), true, move |settings, context| HostedHandle::start(settings, context, factory()))
    }

    fn opened_by<D: ActivationHandle + 'static>(
        name: KindName,
        hosted: bool,
        open: impl Fn(Arc<KindSettings>, GrainContext) -> Arc<D> + Send + Sync + 'static,
    ) -> Self {
        let settings = KindSettings {
            mailbox: DEFAULT_MAILBOX,
            on_panic: OnPanic::default(),
            idle_after: Some(Duration::from_secs(60)),
            activation_timeout: Some(Duration::from_secs(60)),
            turn_timeout: None,
            hosted,
        };
        Self {
            name,
            indexes: Vec::new(),
            settings: Arc::new(settings),
            open: Arc::new(move |settings, context| open(settings, context) as Arc<dyn ActivationHandle>),
        }
    }

    /// How many messages may wait for a grain. Default 1,000, a guess. The next sender retries within the budget of its
    /// node. More messages hide a slow grain for longer, fewer refuse bursts.
    ///
    /// The grain takes all of them at once, and then as many may wait again.
    #[must_use]
    pub fn mailbox(mut self, messages: NonZeroUsize) -> Self {
        Arc::make_mut(&mut self.settings).mailbox = messages.get();
        self
    }

    /// What a panic does. Default [`OnPanic::Deactivate`].
    #[must_use]
    pub fn on_panic(mut self, policy: OnPanic) -> Self {
        Arc::make_mut(&mut self.settings).on_panic = policy;
        self
    }

    /// Deactivates a grain that got no message for this long, up to 10 s later. Default 60 s. `None`: never.
    ///
    /// A grain with a [timer](GrainContext::timer) or [spawned](GrainContext::spawn) work is not idle, nor is an actor
    /// that holds a [`HostedCall`] or an [`Answer`](crate::Answer).
    #[must_use]
    pub fn idle_after(mut self, idle: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).idle_after = idle.into();
        self
    }

    /// How long `on_activate`, or the `pre_start` of an actor, may wait for something. Then it is ended, and its
    /// callers are told. Default 60 s, a guess. `None`: for ever, and no other activation of the identity can start
    /// meanwhile.
    ///
    /// The deadline of a caller does not end it: the next caller may find the grain active.
    #[must_use]
    pub fn activation_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).activation_timeout = timeout.into();
        self
    }

    /// How long the handling of one message may wait for something. Then the activation ends without `on_deactivate`,
    /// since its state may be broken, and the caller gets [`RequestError::UnknownOutcome`](crate::RequestError). Queued
    /// messages go to the next activation. Default `None`: for ever, and the grain handles nothing else meanwhile.
    ///
    /// Code that never awaits cannot be ended.
    #[must_use]
    pub fn turn_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).turn_timeout = timeout.into();
        self
    }

    /// Keeps an index of this kind, so that its grains can be [found](crate::ClusterContext::find).
    /// A new index is built from the stored states as soon as all members with this kind have it.
    #[must_use]
    pub fn index<C, S, K>(mut self, index: Index<C, S, K>) -> Self
    where
        C: GrainClient,
        S: prost::Message + Default + 'static,
        K: Key + 'static,
    {
        self.indexes.push(AnyIndex::new(C::KIND, index));
        self
    }

    /// The name of the kind.
    #[must_use]
    pub const fn name(&self) -> &KindName {
        &self.name
    }

    pub(crate) fn is_hosted(&self) -> bool {
        self.settings.hosted
    }

    pub(crate) fn settings(&self) -> Arc<KindSettings> {
        Arc::clone(&self.settings)
    }

    /// The handle of a new activation, which has yet to [begin](ActivationHandle::begin).
    pub(crate) fn open(&self, context: GrainContext) -> Arc<dyn ActivationHandle> {
        (self.open)(self.settings(), context)
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kind").field("name", &self.name).field("settings", &self.settings).finish_non_exhaustive()
    }
}
