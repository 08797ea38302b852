//! Answers the queries of nodes that have no storage backend.

use prost::Message as _;

use crate::call::{Call, ErrorCode, GrainError, Reply};
use crate::grain::{Grain, GrainContext};
use crate::persistence::query::{METHOD, QueryRequest};

/// A grain of the kind that every member with a storage backend hosts.
pub(crate) struct Finder;

impl Grain for Finder {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        if call.name() != METHOD {
            return Err(GrainError::new(ErrorCode::Unimplemented, format!("unknown query method {}", call.name())));
        }
        let found = call.decode_unnamed::<QueryRequest>()?.answer(context.cluster()).await?;
        Ok(Reply::encoded("", found.encode_to_vec().into()))
    }
}
