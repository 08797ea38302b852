//! Uses each public item of `gristmill`, `gristmill-build` and `gristmill-testkit` of the first released version, with
//! the types that it had, and checks what its documentation says.
#![allow(deprecated)]

mod build;
mod calls;
mod context;
mod events;
mod gossip;
#[path = "../../stored/grains.rs"]
mod grains;
mod macros;
mod names;
mod networks;
mod nodes;
mod protocol;
mod providers;
mod settings;
mod simulation;
mod storage;
mod stored;
mod testkit;
mod time;
mod topics;
mod traits;
mod untyped;
mod values;

use gristmill_support::postgres;

use crate::stored::Folder;

/// Names the type of a value.
fn is<T>(_: T) {}
