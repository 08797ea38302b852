//! Detects that the node of a stream's reader is gone.
//!
//! A node sends heartbeats to each member from which it reads, however many streams that are. The member counts its own
//! checks instead of measuring time, so that it does not blame its readers for a stall of its own.

use core::time::Duration;

/// The interval between heartbeats, and the shortest one between checks.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of checks without a heartbeat after which a node is gone. A silent member is evicted a little later.
pub const MAX_SILENT_CHECKS: u32 = 8;

/// The same for a client without a connection. Each of its heartbeats would have reconnected.
const MAX_DISCONNECTED_CHECKS: u32 = 3;

/// What a member knows about the node of a reader, apart from its heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// It is a member.
    Member,
    /// It is no member, and has a connection.
    Connected,
    /// It is no member, and has no connection.
    Disconnected,
}

/// The failure detector for one node.
#[derive(Debug, Default)]
pub struct Liveness {
    silent_checks: u32,
    was_member: bool,
}

impl Liveness {
    /// Records a heartbeat.
    pub const fn heard(&mut self) {
        self.silent_checks = 0;
    }

    /// The periodic check. Returns `false` if the node is gone.
    pub const fn check(&mut self, contact: Contact) -> bool {
        self.silent_checks += 1;
        match contact {
            Contact::Member => {
                self.was_member = true;
                self.silent_checks <= MAX_SILENT_CHECKS
            }
            _ if self.was_member => false,
            Contact::Connected => self.silent_checks <= MAX_SILENT_CHECKS,
            Contact::Disconnected => self.silent_checks <= MAX_DISCONNECTED_CHECKS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_tolerated_longer_with_a_connection() {
        for (contact, checks) in [(Contact::Member, 8), (Contact::Connected, 8), (Contact::Disconnected, 3)] {
            let mut liveness = Liveness::default();
            liveness.check(contact);
            liveness.heard();
            assert_eq!((0..20).take_while(|_| liveness.check(contact)).count(), checks);
        }
    }

    #[test]
    fn former_member_is_gone_at_once_but_not_a_joining_one() {
        let mut liveness = Liveness::default();
        assert!(liveness.check(Contact::Disconnected));
        assert!(liveness.check(Contact::Member));
        liveness.heard();
        assert!(!liveness.check(Contact::Connected));
    }
}
