//! Durable calls and jobs as operators see them: as a list with a [`Filter`], and as a [`Summary`] of bounded size.
//!
//! Jobs are found through the wake-up in their grain's schedule, so that neither has to read past recorded steps.

mod command;
mod filter;
mod item;
mod refusal;
mod summary;
#[cfg(test)]
mod tests;

pub use self::command::{Command, Listed};
pub use self::filter::Filter;
pub use self::item::{Excerpt, Item, Status};
pub use self::refusal::Refusal;
pub use self::summary::{Backlog, Group, LARGE_BACKLOG, LONG_WAIT, Summary};
pub use super::job::{
    Binding, DiscardQueueCommand, EndWaitCommand, ListedQueue, ListedStep, OpenWait, Pause, PauseCommand, QueueGroup,
    QueuePage, QueueQuery, QueueSelection, StepEvent, StepQuery,
};
pub use super::stored::subscription::topic_name;
pub use super::stored::topic_backlog::TopicBacklog;
