//! How a client finds the members.
//!
//! A copy of a database lists the members of the original. So a client first sets [a flag](Roster::is_queried) in the
//! roster, and trusts the addresses only once a member has cleared it.

use alloc::vec::Vec;

use super::roster::Roster;
use crate::member::Address;

/// One client's progress. Keep it for the life of the client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Query {
    /// The client has not seen the flag set.
    #[default]
    Unsent,
    /// The flag is set, by this client or by another.
    Pending,
    /// A member has cleared the flag, so the members use this database.
    Answered,
}

/// The next step of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryStep {
    /// Replace the roster by this one, and continue with the result.
    Write(Roster),
    /// Read the roster again later.
    Wait,
    /// Contact these addresses. There are none if no member is running.
    Found(Vec<Address>),
}

impl Query {
    /// Processes a roster that was read or written.
    pub fn next(&mut self, roster: Roster) -> QueryStep {
        *self = match (*self, roster.is_queried) {
            (Self::Unsent, true) => Self::Pending,
            (Self::Pending, false) if !roster.members.is_empty() => Self::Answered,
            (Self::Pending, false) => Self::Unsent,
            (unchanged, _) => unchanged,
        };
        match self {
            _ if roster.members.is_empty() => QueryStep::Found(Vec::new()),
            Self::Unsent => QueryStep::Write(Roster { is_queried: true, ..roster }),
            Self::Pending => QueryStep::Wait,
            Self::Answered => QueryStep::Found(roster.members.into_iter().map(|entry| entry.address).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use gristmill_messages::MemberId;

    use super::*;
    use crate::membership::witness::Entry;

    fn roster(is_queried: bool) -> Roster {
        let entry = Entry { id: MemberId::new(1), address: "a:7".into(), lease: Duration::ZERO };
        Roster { members: [entry].into(), motion: None, is_queried }
    }

    #[test]
    fn addresses_count_only_after_the_flag_was_cleared() {
        let mut query = Query::default();
        let found = QueryStep::Found(["a:7".into()].into());
        assert_eq!(query.next(Roster::default()), QueryStep::Found(Vec::new()));
        assert_eq!(query.next(roster(false)), QueryStep::Write(roster(true)));
        assert_eq!(query.next(roster(false)), QueryStep::Write(roster(true)), "the write has failed");
        assert_eq!(query.next(roster(true)), QueryStep::Wait);
        assert_eq!(query.next(roster(false)), found);
        assert_eq!(query.next(roster(true)), found, "another client is asking");
    }
}
