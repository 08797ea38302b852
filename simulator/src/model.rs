//! The simulated world as data: hosts, processes, the network, faults and the recorded history.
//!
//! The model schedules no events and checks no rules; `engine` and `check` do that.

pub(super) mod bug;
pub(super) mod config;
pub(super) mod fault;
pub(super) mod history;
pub(super) mod host;
pub(super) mod network;
pub(super) mod process;
pub(super) mod storage;
pub(super) mod view;
