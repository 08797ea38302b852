//! The rounds of [`Stage::WindingDown`], and what a member reports to the peers that shut down with it.
//!
//! In a round, a last host deactivates its grains. It then *settles*, and waits until those peers have settled too,
//! because their hooks may still call it. Such calls activate grains, which need another round.

use super::{Departure, Stage};

/// Hooks may activate each other's grains without end.
const MAX_ROUNDS: u32 = 8;

/// The rounds in which topics may activate their subscribers. Their publishers may never stop.
const TOPIC_ROUNDS: u32 = MAX_ROUNDS / 2;

/// The progress of a wind-down. The default is the beginning of the first round.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rounds {
    current: u32,
    is_settled: bool,
}

/// What a member answers to a peer that shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownStatus {
    /// It keeps hosting its kinds.
    Staying,
    /// It shuts down, and its grains may still make calls.
    Deactivating,
    /// No grain that it has deactivated is still running, so no peer has to stay for its calls.
    Settled,
}

impl Rounds {
    /// Records that the grains of this round have ended, and their messages are sent.
    pub const fn settle(&mut self) {
        self.is_settled = true;
    }

    /// Returns whether another round follows. Work is left if this one has timed out, or has activated grains.
    pub const fn end_round(&mut self, has_work_left: bool) -> bool {
        self.is_settled = false;
        let continues = has_work_left && self.current + 1 < MAX_ROUNDS;
        if continues {
            self.current += 1;
        }
        continues
    }

    /// Whether topics may still activate their subscribers.
    #[must_use]
    pub const fn admits_topics(self) -> bool {
        self.current < TOPIC_ROUNDS
    }

    /// The status of the member with this departure.
    #[must_use]
    pub fn status(self, departure: &Departure) -> ShutdownStatus {
        match departure.stage {
            Stage::Serving => ShutdownStatus::Staying,
            Stage::WindingDown if self.is_settled => ShutdownStatus::Settled,
            stage if stage >= Stage::AwaitingCalls => ShutdownStatus::Settled,
            _ => ShutdownStatus::Deactivating,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use core::time::Duration;

    use super::super::{Cause, Config, Input, Next};
    use super::*;
    use crate::time::Timestamp;

    fn shutdown_at(stage: Stage) -> Departure {
        let now = Timestamp::new(Duration::ZERO);
        let config = Config { after_eviction: Next::Exit, grace_without_storage: Duration::ZERO, keeps_memory: false };
        let mut departure = Departure::new(config, true);
        departure.handle(now, Input::Depart(Cause::Shutdown(Duration::from_secs(8))), &mut vec![]);
        while departure.stage() < stage {
            departure.handle(now, Input::Completed(departure.stage()), &mut vec![]);
        }
        departure
    }

    #[test]
    fn endless_work_gets_eight_rounds_and_topics_get_four() {
        let mut rounds = Rounds::default();
        let mut admits_topics = vec![rounds.admits_topics()];
        while rounds.end_round(true) {
            admits_topics.push(rounds.admits_topics());
        }
        assert_eq!(admits_topics, [true, true, true, true, false, false, false, false]);
    }

    #[test]
    fn round_that_leaves_no_work_is_the_last() {
        assert!(!Rounds::default().end_round(false));
    }

    #[test]
    fn member_is_settled_only_until_its_round_or_stage_ends() {
        let mut rounds = Rounds::default();
        assert_eq!(rounds.status(&shutdown_at(Stage::Preparing)), ShutdownStatus::Deactivating);
        rounds.settle();
        assert_eq!(rounds.status(&shutdown_at(Stage::WindingDown)), ShutdownStatus::Settled);
        assert_eq!(rounds.status(&shutdown_at(Stage::Leaving)), ShutdownStatus::Deactivating);
        rounds.end_round(true);
        assert_eq!(rounds.status(&shutdown_at(Stage::WindingDown)), ShutdownStatus::Deactivating);
        assert_eq!(rounds.status(&shutdown_at(Stage::AwaitingCalls)), ShutdownStatus::Settled);
    }
}
