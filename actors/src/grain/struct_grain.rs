//! Struct grains: `#[grain]` on an `impl` block. The struct is the state, and calls, states and rows are JSON.
//!
//! No module imports from a row above its own.
//!
//! | module | contents |
//! | --- | --- |
//! | [`support`], `contract`, [`testing`] | what generated code, the HTTP router and the test kit call |
//! | [`host`] | runs changes, reads and streams |
//! | [`job`] | runs jobs |
//! | [`client`] | the caller's side |
//! | [`shared`] | the definition of a grain, the contexts of its methods, and its stored data |

mod client;
#[cfg(feature = "contract")]
pub mod contract;
mod host;
mod job;
mod queue_name;
mod shared;
pub mod support;
mod testing;

pub use self::client::atomic::AtomicRequest;
pub use self::client::job_call::JobCall;
pub use self::client::mapped::MappedRequest;
pub use self::client::parts::{AtomicParts, MappedParts};
pub use self::client::request::{AsCluster, ReadRequest, Request};
pub use self::client::stream::{ReplyStream, StreamRequest};
pub use self::job::child::ChildError;
pub use self::job::steps::{StepContext, StepError};
pub use self::queue_name::QueueName;
pub use self::shared::collection::{Collection, CollectionReader};
pub use self::shared::definition::{GrainState, Job, View};
pub use self::shared::limit::{JobCount, JobLimit};
