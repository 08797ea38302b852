//! Whether a struct grain has postponed its hooks until its first call.
//!
//! A late message of the library, such as that of a topic, also activates a grain that was deleted. Hooks that ran then
//! could create it again.

use super::Driver;

#[derive(Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(feature = "serde"), allow(dead_code, reason = "only struct grains postpone their hooks"))]
pub(super) enum Startup {
    Undecided,
    Postponed,
    /// The hooks cannot be postponed any more.
    Required,
}

impl Driver {
    /// Returns `true` if the hooks were postponed, so that the caller has to run `on_activate` now.
    pub(crate) fn take_postponed_start(&self) -> bool {
        let mut inner = self.lock();
        let before = std::mem::replace(&mut inner.startup, Startup::Required);
        self.update_mirrors(&inner);
        before == Startup::Postponed
    }
}

#[cfg(feature = "serde")]
impl Driver {
    /// Returns `false` if a read is already waiting.
    pub(crate) fn postpone_start(&self) -> bool {
        let mut inner = self.lock();
        if inner.startup == Startup::Undecided {
            inner.startup = Startup::Postponed;
            self.update_mirrors(&inner);
        }
        inner.startup == Startup::Postponed
    }

    /// Makes the grain start without a call in its mailbox.
    pub(crate) fn request_start(&self) {
        let mut inner = self.lock();
        if inner.startup != Startup::Postponed {
            inner.startup = Startup::Required;
            return;
        }
        drop(inner);
        self.enqueue_hint(crate::call::Envelope::start());
    }
}
