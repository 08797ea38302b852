//! The protocols of a Gristmill node, as sans-IO state machines.
//!
//! A machine never awaits, spawns, locks, reads a clock or seeds a random generator: time and randomness are arguments.
//! Most machines have the same shape. `handle(now, input, out)` takes a [`Timestamp`] and one `Input`, and appends to
//! the [`Outbox`] the actions that its driver must perform (`Effect`, imperative) and what happened (`Event`, past
//! tense). Effects and events are plain comparable data, so a test is a list of inputs and an `assert_eq!`.
//!
//! Timers are effects that carry an epoch; a timer that fires with an older epoch is ignored. In debug builds, a
//! machine runs its `check_invariants` after each `handle`.
#![no_std]

extern crate alloc;

#[doc(hidden)]
pub mod admission;
pub mod alarm;
#[doc(hidden)]
pub mod backoff;
#[doc(hidden)]
pub mod departure;
pub mod gossip;
#[doc(hidden)]
pub mod grace;
pub mod member;
pub mod membership;
pub mod outbox;
#[doc(hidden)]
pub mod ownership;
pub mod placement;
pub mod request;
pub mod session;
#[doc(hidden)]
pub mod singleton;
#[doc(hidden)]
pub mod stream;
pub mod time;
#[doc(hidden)]
pub mod timer;
pub mod topic;
pub mod topology;
#[doc(hidden)]
pub mod transaction;
#[doc(hidden)]
pub mod unhosted;
#[doc(hidden)]
pub mod wall_time;
#[doc(hidden)]
pub mod work;

pub use member::{Address, KindName, Member, MemberStatus};
pub use outbox::{Outbox, RequestId};
pub use time::Timestamp;
