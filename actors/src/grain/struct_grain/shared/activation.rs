//! What the changes, reads and jobs of one activation share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};

use tokio::sync::SetOnce;

use super::codec::AnyState;
use super::definition::Method;
use super::erased::{AnyServices, AnyView, Definition, Invocation};
use crate::call::Call;
use crate::grain::GrainContext;
use crate::persistence::Driver;

pub(crate) struct Activation {
    pub(crate) definition: &'static Definition,
    pub(crate) context: GrainContext,
    pub(crate) driver: Arc<Driver>,
    pub(crate) services: Arc<AnyServices>,
    /// Set when the state is loaded, and the change of `on_activate` is confirmed.
    pub(crate) view: SetOnce<Box<dyn AnyView>>,
    /// A read has arrived since the last sweep.
    pub(crate) was_read: AtomicBool,
    pub(crate) reads_in_flight: AtomicUsize,
    /// The revision of the latest unsaved change whose flush must wake the jobs, or 0.
    pub(crate) waking_revision: AtomicU64,
    pub(crate) move_check: MoveCheck,
    /// See [`Kind::create_on_read`](crate::Kind::create_on_read).
    pub(crate) creates_on_read: bool,
}

/// What is known about whether the state of a movable grain could move.
#[derive(Default)]
pub(crate) struct MoveCheck {
    /// The state has changed since its last check.
    pub(crate) is_due: AtomicBool,
    pub(crate) sweeps_to_skip: AtomicU8,
    pub(crate) is_large: AtomicBool,
    /// The last check has failed, and was reported.
    pub(crate) has_failed: AtomicBool,
}

impl Activation {
    pub(crate) fn new(
        definition: &'static Definition,
        context: GrainContext,
        driver: Arc<Driver>,
        services: Arc<AnyServices>,
        creates_on_read: bool,
    ) -> Self {
        Self {
            definition,
            context,
            driver,
            services,
            view: SetOnce::new(),
            was_read: AtomicBool::new(false),
            reads_in_flight: AtomicUsize::new(0),
            waking_revision: AtomicU64::new(0),
            move_check: MoveCheck::default(),
            creates_on_read,
        }
    }

    #[inline]
    pub(crate) fn invocation<'a>(
        &'a self,
        method: &Method,
        call: Call<'a>,
        state: &'a AnyState,
        view: &'a dyn AnyView,
    ) -> Invocation<'a> {
        Invocation { method: method.id, call, state, view, services: &*self.services }
    }
}
