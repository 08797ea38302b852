//! What the changes, reads and jobs of one activation share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use tokio::sync::SetOnce;

use super::definition::{GrainState, View};
use crate::grain::GrainContext;
use crate::persistence::Driver;

pub(crate) struct Activation<G: GrainState> {
    pub(crate) context: GrainContext,
    pub(crate) driver: Arc<Driver>,
    pub(crate) services: Arc<G::Services>,
    /// Set when the state is loaded, and the change of `on_activate` is confirmed.
    pub(crate) view: SetOnce<View<G>>,
    /// A read has arrived since the last sweep.
    pub(crate) was_read: AtomicBool,
    pub(crate) reads_in_flight: AtomicUsize,
    /// The revision of the latest unsaved change whose flush must wake the jobs, or 0.
    pub(crate) waking_revision: AtomicU64,
}

impl<G: GrainState> Activation<G> {
    pub(crate) fn new(context: GrainContext, driver: Arc<Driver>, services: Arc<G::Services>) -> Self {
        Self {
            context,
            driver,
            services,
            view: SetOnce::new(),
            was_read: AtomicBool::new(false),
            reads_in_flight: AtomicUsize::new(0),
            waking_revision: AtomicU64::new(0),
        }
    }
}
