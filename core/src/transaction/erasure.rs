//! The decisions of an erasure of many grains: which grains it selects, and when it is complete.
//!
//! An erasure stores nothing. It searches for the selected grains and deletes each one, in [`Passes`], because a grain
//! that still exists may call one that is already deleted.
//!
//! A pass deletes each selected grain that has a record, a row, a pending call, a reminder or an activation. It reads
//! all names of the kinds and all scheduled calls of the cluster. A dry run is one pass, and an erasure at least two.
//! It is complete when a pass finds nothing, or when several in a row find only activations, such as that of a
//! singleton. It fails, and names a grain, if grains keep being created or cannot be deleted.

mod passes;
mod selection;
#[cfg(test)]
mod tests;

pub use self::passes::{Finding, PassEnd, Passes};
pub use self::selection::Selection;
