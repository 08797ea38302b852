//! Answers the queries and the admin requests of nodes that have no storage backend.

use prost::Message as _;

use crate::call::{Call, ErrorCode, GrainError, Reply};
use crate::grain::{Grain, GrainContext};
use crate::persistence::inspect::{self, InspectRequest};
use crate::persistence::query::{METHOD, QueryRequest};

/// A grain of the kind that every member with a storage backend hosts.
pub(crate) struct Finder;

impl Grain for Finder {
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        // The mark keeps out a gateway that forwards any kind and method.
        if call.name() == inspect::METHOD && call.envelope().origin.metadata.is_own() {
            let response = call.decode_unnamed::<InspectRequest>()?.answer(context.cluster()).await;
            return Ok(Reply::encoded("", response.encode_to_vec().into()));
        }
        if call.name() != METHOD {
            return Err(GrainError::new(ErrorCode::Unimplemented, format!("unknown query method {}", call.name())));
        }
        let found = call.decode_unnamed::<QueryRequest>()?.answer(context.cluster()).await?;
        Ok(Reply::encoded("", found.encode_to_vec().into()))
    }
}
