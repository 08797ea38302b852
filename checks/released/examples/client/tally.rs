//! A grain with state: a sum that never falls below zero.

use gristmill::{ErrorCode, GrainContext, GrainError, Kind};

pub(crate) use self::generated::{Amount, TallyClient, Total};
use crate::tally::generated::Tally;

/// From `tally.proto`.
#[allow(unreachable_pub)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/example.rs"));
}

pub(crate) fn kind() -> Kind {
    Sum::kind(Sum::default)
}

#[derive(Default)]
struct Sum(i64);

impl Tally for Sum {
    async fn add(&mut self, amount: Amount, context: &GrainContext) -> Result<Total, GrainError> {
        let sum = self.0.saturating_add(amount.value);
        if sum < 0 {
            return Err(GrainError::new(ErrorCode::FailedPrecondition, format!("there are only {}", self.0)));
        }
        self.0 = sum;
        let total = Total { sum };
        context.cluster().publish(crate::TOPIC, total).await?;
        Ok(total)
    }
}
