//! Renders each JSON document as human-readable text.

mod calls;
mod cluster;
mod data;
mod events;
mod grain;
mod job;
mod load;
mod parts;
mod queues;

pub(crate) use self::calls::{call_counts, calls, message, plan};
pub(crate) use self::cluster::{errors, members, status};
pub(crate) use self::data::{collections, data, names};
pub(crate) use self::events::{event, events};
pub(crate) use self::grain::grain;
pub(crate) use self::job::job;
pub(crate) use self::load::{storage, top};
pub(crate) use self::queues::queues;
