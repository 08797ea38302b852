//! The challenge protocol, from the side of the challenger.
//!
//! The challenger writes its id into [`challenged_by`](super::Owners::challenged_by), and a live owner answers by
//! clearing it.

use alloc::string::String;
use core::time::Duration;

use crate::time::Timestamp;

/// The number of poll intervals within which live owners answer a challenge.
pub const CHALLENGE_POLLS: u32 = 4;

/// A challenge whose answer a member waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Challenge {
    /// The member that wrote it. Concurrent challengers all wait for the challenge of the first.
    author: String,
    deadline: Timestamp,
}

/// What a read of the record means for a challenger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChallengeStatus {
    /// There is no challenge yet. The member must write one.
    Absent,
    /// The record has a challenge that the member does not wait for yet. It must wait for that one, because replacing
    /// it could hide the answer from its author.
    Concurrent,
    /// The owners still have time to answer.
    Pending,
    /// An owner has cleared the challenge, so it is alive.
    Answered,
    /// The deadline has passed, so every owner is dead, stalled, or cannot reach the backend.
    Expired,
}

impl Challenge {
    /// A challenge that is known to be in the record at `now`.
    #[must_use]
    pub fn new(author: String, now: Timestamp, poll_interval: Duration) -> Self {
        Self { author, deadline: now + poll_interval * CHALLENGE_POLLS }
    }
}

impl ChallengeStatus {
    /// Compares the challenge that the member waits for with the one in the record.
    #[must_use]
    pub fn of(awaited: Option<&Challenge>, challenged_by: &str, now: Timestamp) -> Self {
        match awaited {
            None if challenged_by.is_empty() => Self::Absent,
            Some(_) if challenged_by.is_empty() => Self::Answered,
            Some(Challenge { author, deadline }) if author == challenged_by => {
                if now < *deadline {
                    Self::Pending
                } else {
                    Self::Expired
                }
            }
            Some(_) | None => Self::Concurrent,
        }
    }
}
