//! What the client, the host and the jobs of a struct grain build on: its [`definition`], the [`context`] of its
//! methods, and its stored [`state`] and [`collection`]s. The host and the jobs see the grain only in its
//! [`erased`] form.
//!
//! The [`run`] of a job is here because the definition names the context of a job, which contains it.

pub(super) mod activation;
pub(super) mod codec;
pub(super) mod collection;
pub(super) mod context;
pub(super) mod definition;
pub(super) mod erased;
pub(super) mod limit;
pub(super) mod losses;
pub(super) mod run;
pub(super) mod scheduler;
pub(super) mod state;
mod waker;
