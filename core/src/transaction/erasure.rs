//! The decisions of an erasure of many grains: which grains it selects, and when it is complete.
//!
//! An erasure stores nothing. It searches for the selected grains and deletes each one, in [`Passes`], because a grain
//! that still exists may call one that is already deleted.

mod passes;
mod selection;
#[cfg(test)]
mod tests;

pub use self::passes::{Finding, PassEnd, Passes};
pub use self::selection::Selection;
