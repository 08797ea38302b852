//! The background work of a member on its storage backend.
//!
//! The [`StorageActor`] renews the cluster's [`ownership`] of the backend and checks its [`configuration`] and the
//! member's [`access`] to it. While the member hosts grains, it also runs the [`sweeper`], the [`indexer`] and the
//! [`topic_cleanup`], and looks for [`unhosted`] kinds. Reminders have their own actor.

mod access;
mod actor;
mod comparison;
mod configuration;
pub(crate) mod finder;
mod generation;
mod indexer;
mod owners;
mod ownership;
mod reminders;
mod sweeper;
mod topic_cleanup;
mod unhosted;

pub(crate) use self::access::access_restored;
pub(crate) use self::actor::{StorageActor, StorageMessage};
pub(crate) use self::configuration::check as check_configuration;
pub(crate) use self::owners::live_owners;
pub(crate) use self::ownership::StorageRefusal;
pub(crate) use self::reminders::{ReminderActor, ReminderMessage};
