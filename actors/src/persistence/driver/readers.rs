//! Notifies the reads, streams and jobs of a struct grain of new states, and of the end of its activation.
#![cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains have readers"))]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use gristmill_core::request::Failure;
use tokio::sync::{Notify, SetOnce};

use super::job_hooks::JobHooks;

/// The default is that of a trait grain, which has none. The flags are not boxed, because each call reads them.
#[derive(Default)]
pub(crate) struct Readers {
    /// The activation may be stale, so no read and no step of a job may begin.
    is_discarded: AtomicBool,
    /// Set after [`Signals::ended`].
    has_ended: AtomicBool,
    /// A stream or a job has waited for the end of a turn.
    is_watched: AtomicBool,
    signals: Option<Box<Signals>>,
}

#[derive(Default)]
struct Signals {
    /// The failure of the reads that are in flight when the activation ends.
    ended: SetOnce<Failure>,
    /// See [`Watched::Jobs`].
    jobs_changed: Notify,
    /// See [`Watched::State`].
    state_changed: Notify,
    job_hooks: OnceLock<Weak<dyn JobHooks>>,
}

/// What a task watches for changes. It determines which turns wake the task.
#[derive(Clone, Copy)]
pub(crate) enum Watched {
    /// The job table, which any turn may change.
    Jobs,
    /// The grain's state. A turn that [keeps the state](super::OpenTurn::keeps_state) does not wake the task.
    State,
}

impl Readers {
    pub(super) fn of_struct_grain() -> Self {
        Self { signals: Some(Box::default()), ..Self::default() }
    }

    /// Lets no further read begin.
    pub(crate) fn discard(&self) {
        self.is_discarded.store(true, Ordering::SeqCst);
    }

    /// Call it after checking the lease: an activation that may be stale is discarded before the lease is renewed.
    #[inline]
    pub(crate) fn is_discarded(&self) -> bool {
        self.is_discarded.load(Ordering::SeqCst)
    }

    /// `None` if the kind has no jobs.
    pub(crate) fn job_hooks(&self) -> Option<Arc<dyn JobHooks>> {
        self.signals.as_ref()?.job_hooks.get()?.upgrade()
    }

    pub(crate) fn set_job_hooks(&self, hooks: &Arc<impl JobHooks + 'static>) {
        if let Some(signals) = &self.signals {
            signals.job_hooks.get_or_init(|| Arc::downgrade(hooks) as _);
        }
    }

    /// The failure of the remaining reads, once the activation has ended.
    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.signals.as_ref()?.ended.get()
    }

    /// Waits for that [failure](Self::failure). For a trait grain, it returns at once.
    pub(crate) async fn ended(&self) {
        if let Some(signals) = &self.signals {
            signals.ended.wait().await;
        }
    }

    #[inline]
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// The first failure is the cause, so later ones are ignored.
    pub(super) fn end(&self, failure: Failure) {
        if let Some(signals) = &self.signals {
            drop(signals.ended.set(failure));
            self.has_ended.store(true, Ordering::Release);
        }
    }

    #[inline]
    pub(super) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Returns what is notified after turns. Lock the pipeline afterwards, so that the next turn sees the watcher.
    pub(super) fn watch(&self, watched: Watched) -> Option<&Notify> {
        self.is_watched.store(true, Ordering::Relaxed);
        self.signal(watched)
    }

    pub(super) fn notify(&self, watched: Watched) {
        if let Some(signal) = self.signal(watched) {
            signal.notify_waiters();
        }
    }

    #[inline]
    pub(super) fn turn_ended(&self, keeps_state: bool) {
        if self.is_watched() {
            self.notify(Watched::Jobs);
            if !keeps_state {
                self.notify(Watched::State);
            }
        }
    }

    fn signal(&self, watched: Watched) -> Option<&Notify> {
        let signals = self.signals.as_ref()?;
        Some(match watched {
            Watched::Jobs => &signals.jobs_changed,
            Watched::State => &signals.state_changed,
        })
    }
}
