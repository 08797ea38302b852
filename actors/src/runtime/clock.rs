//! The wall clock. It is defined in the storage crate, whose backends need the same one.

pub(crate) use gristmill_storage::internal::{milliseconds, since_1970, wall_clock};
