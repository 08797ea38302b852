//! Random numbers that a simulation can replay. They are defined in the storage crate, whose backends need the same
//! source. Never use them for a secret or a nonce.

pub(crate) use gristmill_storage::internal::{is_simulated, random, random_range};
