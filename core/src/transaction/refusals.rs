//! Finds the refusals at which work has stopped, so that an operator's retry can ask again.
//!
//! A refusal is stored as the answer to its idempotency key, and a retry has the same keys. So work that ends with an
//! error stores the rows of these answers, and the commit of the retry removes them. It keeps a refusal on which the
//! work may have acted, because another answer would make it take a second branch.
//!
//! A refusal is removed only if all of these hold:
//!
//! - Its key contains the id of the turn or the key of the step, so that no other caller relies on it.
//! - Every keyed call that the work has begun afterwards was refused too.
//! - The work has refused, or has failed with an error that contains the text of the refusal.
//!
//! The same applies to the calls of the method that has refused. Effects other than keyed calls are not tracked. If the
//! subscriber of a topic has moved just after refusing, the first retry replays the refusal, and the second asks again.

use alloc::vec::Vec;

/// The number of refusals that are remembered. An older one counts as acted on.
const MAX_REFUSALS: usize = 256;

/// The order in which the operations of an attempt, calls or steps, have begun and were refused.
#[derive(Debug)]
pub struct RefusalLog<T> {
    begun: u32,
    refused: Vec<Refused<T>>,
}

#[derive(Debug)]
struct Refused<T> {
    number: u32,
    /// The number of the first operation that may depend on it.
    next: u32,
    operation: T,
}

impl<T> Default for RefusalLog<T> {
    fn default() -> Self {
        Self { begun: 0, refused: Vec::new() }
    }
}

impl<T> RefusalLog<T> {
    /// Numbers an operation.
    pub const fn begin(&mut self) -> u32 {
        let number = self.begun;
        self.begun = number.saturating_add(1);
        number
    }

    /// Notes that the work has received the refusal of the operation with this number.
    pub fn refuse(&mut self, number: u32, operation: T) {
        if self.refused.len() == MAX_REFUSALS {
            self.refused.remove(0);
        }
        self.refused.push(Refused { number, next: self.begun, operation });
    }

    /// The refused operations after which none has begun that may have had an effect.
    pub fn unhandled(&self) -> impl Iterator<Item = &T> {
        let last_effect = (0..self.begun).rev().find(|number| self.refused.iter().all(|it| it.number != *number));
        self.refused.iter().filter(move |it| last_effect.is_none_or(|last| last < it.next)).map(|it| &it.operation)
    }
}
