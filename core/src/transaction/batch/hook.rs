//! Marks the turn of a hook, which spares the scheduled calls that are due.

/// A turn that no message has caused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// `on_activate`.
    Activation,
    /// `on_deactivate`.
    Deactivation,
}

/// The turn of a hook that has changed the schedule.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HookTurn {
    pub(crate) hook: Hook,
    pub(crate) ended: u64,
}
