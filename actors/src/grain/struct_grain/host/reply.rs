//! Encodes the results, refusals and stream items of a struct grain.

use std::fmt::Display;

use futures_util::Stream;
use smol_str::SmolStr;

use crate::call::call_error::{CallError, Refusal};
use crate::call::json::{self, AnyValue, Value, arguments, round_trip};
use crate::call::{Call, ErrorCode, GrainError, Reply};
use crate::grain::stream::Outlet;

/// Encodes what a method returns to one caller.
///
/// It checks the round trip only for a caller that decodes with `Deserialize`. An HTTP client does not, so for it a
/// type with a lone `serialize_with` is correct. The result of a durable call is not read at all.
#[derive(Debug, Clone, Copy)]
pub struct ReplyEncoder {
    has_typed_caller: bool,
    is_plain: bool,
}

impl ReplyEncoder {
    /// Creates the encoder for the caller of a call. `is_plain` is true if its result or items need no check.
    #[inline]
    #[must_use]
    pub fn new(call: &Call<'_>, is_plain: bool) -> Self {
        Self { has_typed_caller: arguments::has_typed_caller(&call.envelope().data), is_plain }
    }

    /// Encodes the result of a method.
    ///
    /// # Errors
    /// The method has refused or failed, or its result would not arrive unchanged.
    pub fn reply<T: Value, E: Refusal>(self, result: Result<T, CallError<E>>) -> Result<Reply, GrainError> {
        match result {
            Ok(value) => self.encode(&value),
            Err(error) => Err(self.error(error)),
        }
    }

    /// Serves the stream that a method has returned, with items that `result` converts.
    ///
    /// # Errors
    /// The method has refused or failed.
    pub fn stream<S, T: Value, E: Refusal, F: Refusal>(
        self,
        returned: Result<S, CallError<E>>,
        result: impl Fn(S::Item) -> Result<T, CallError<F>> + Send + Sync,
        outlet: Outlet,
    ) -> Result<impl Future<Output = ()>, GrainError>
    where
        S: Stream,
        S: Send, // A stream is polled in a task of its own.
    {
        let items = returned.map_err(|error| self.error(error))?;
        Ok(outlet.serve(items, move |item, to| match result(item) {
            Ok(value) => self.write_item(&value, to),
            Err(error) => Err(self.error(error)),
        }))
    }

    fn encode(self, value: &dyn AnyValue) -> Result<Reply, GrainError> {
        let data = json::payload(|json| self.write("the result", value, json)).map_err(GrainError::internal)?;
        Ok(Reply { message: SmolStr::default(), data })
    }

    fn write_item(self, item: &dyn AnyValue, to: &mut Vec<u8>) -> Result<(), GrainError> {
        self.write("an item", item, to).map_err(GrainError::internal)
    }

    #[inline(always)]
    fn write(self, subject: &str, value: &dyn AnyValue, to: &mut Vec<u8>) -> Result<(), String> {
        let start = to.len();
        json::write(value, to).map_err(|error| format!("{subject} has no JSON: {error}"))?;
        if self.has_typed_caller && !self.is_plain {
            let json = to.get(start..).unwrap_or_default();
            round_trip::check_json(value, json).map_err(|error| format!("cannot send {subject}: {error}"))?;
        }
        Ok(())
    }

    /// A refusal that would not arrive unchanged is sent only as text. It stays final, because the method has refused.
    #[cold]
    fn error<E: Refusal>(self, error: CallError<E>) -> GrainError {
        if self.has_typed_caller
            && let CallError::Refused(refusal) = &error
            && let Some(cause) = refusal.round_trip_error()
        {
            return refusal_as_text(refusal, cause);
        }
        error.into_wire()
    }
}

fn refusal_as_text(refusal: &dyn Display, cause: String) -> GrainError {
    GrainError::new(ErrorCode::FailedPrecondition, format!("cannot send the refusal `{refusal}`: {cause}"))
}
