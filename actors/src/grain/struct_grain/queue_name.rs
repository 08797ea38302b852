//! The name of a queue of jobs.

use gristmill_core::work::concurrency::MAX_QUEUE_NAME_BYTES;

use crate::call::json::name::{self, NameError};
use crate::call::json::{self, Value};
use crate::call::{ErrorCode, GrainError};

/// What names a queue of a grain whose [`job_limit`](crate::durable::JobLimit) method takes an `Option<Q>`: a `Q`, a
/// `&Q`, or a `&str` for a `String`. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the name of a queue of this grain",
    note = "a name has the type that the grain's method takes: `#[call(job_limit)] fn limit(&self, queue: Option<Name>)`",
    note = "a grain without that parameter has no queues"
)]
pub trait QueueName<Q> {
    #[doc(hidden)]
    fn __text(&self) -> QueueText;
}

/// A name as it is stored.
#[derive(Debug)]
pub struct QueueText {
    pub(crate) text: String,
    problem: Option<String>,
}

#[diagnostic::do_not_recommend]
impl<Q: Value> QueueName<Q> for Q {
    fn __text(&self) -> QueueText {
        let text = json::name_to_text(self);
        let checked = name::check(self, &text);
        QueueText::new(text, checked)
    }
}

#[diagnostic::do_not_recommend]
impl<Q: Value> QueueName<Q> for &Q {
    fn __text(&self) -> QueueText {
        <Q as QueueName<Q>>::__text(self)
    }
}

#[diagnostic::do_not_recommend]
impl QueueName<String> for &str {
    fn __text(&self) -> QueueText {
        <String as QueueName<String>>::__text(&(*self).to_owned())
    }
}

impl QueueText {
    fn new(text: String, checked: Result<(), NameError>) -> Self {
        let size = text.len();
        let problem = match checked {
            Ok(()) if size <= MAX_QUEUE_NAME_BYTES => None,
            Ok(()) => Some(format!("the name of a queue has {size} bytes; the limit is {MAX_QUEUE_NAME_BYTES}")),
            Err(NameError::Invalid(problem) | NameError::Ambiguous(problem)) => {
                Some(format!("a queue is named like a grain, and this name is not valid: {problem}"))
            }
        };
        Self { text, problem }
    }

    pub(crate) fn checked(self) -> Result<String, GrainError> {
        match self.problem {
            None => Ok(self.text),
            Some(problem) => Err(GrainError::new(ErrorCode::InvalidArgument, problem)),
        }
    }
}
