use alloc::string::String;
use core::fmt;

use gristmill_messages::remote::{ConnectResponse, connect_response};

/// The maximum length of a refusal's detail, in characters.
const MAX_DETAIL: usize = 256;

/// The rejection of a connection by one side.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{kind}: {detail}")]
#[doc(alias = "rejection")]
pub struct Refusal {
    /// The reason.
    pub kind: RefusalKind,
    /// A human-readable detail of at most 256 characters.
    pub detail: String,
}

/// The reason for a [`Refusal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RefusalKind {
    /// No protocol version in common. Permanent.
    Version,
    /// The cluster names differ. Permanent.
    ClusterName,
    /// The secrets differ. Permanent.
    Secret,
    /// The member is quarantined or was declared dead, and must rejoin under a new `MemberId`. Permanent.
    Blocked,
    /// A frame was unexpected or invalid. Permanent, because it indicates a bug.
    Malformed,
    /// The address belongs to an unexpected member, or to the node itself. Permanent for the same expected member.
    WrongMember,
    /// The node is shutting down. Its replacement may accept the connection.
    ShuttingDown,
    /// The node has too many connections. Retry with backoff.
    Overloaded,
    /// A reason that this version does not know. Retry with backoff.
    Other,
    /// A certificate is missing or is not trusted by the cluster. Permanent until the certificate is replaced.
    Certificate,
}

/// The wire value and the description of each kind except `Other`.
const KINDS: [(RefusalKind, i32, &str); 9] = {
    use connect_response::Refusal as Wire;
    [
        (RefusalKind::Version, Wire::Version as i32, "no protocol version in common"),
        (RefusalKind::ClusterName, Wire::ClusterName as i32, "another cluster"),
        (RefusalKind::Secret, Wire::Secret as i32, "another secret"),
        (RefusalKind::Blocked, Wire::Blocked as i32, "blocked"),
        (RefusalKind::Malformed, Wire::Malformed as i32, "malformed handshake"),
        (RefusalKind::WrongMember, Wire::WrongMember as i32, "another member"),
        (RefusalKind::ShuttingDown, Wire::ShuttingDown as i32, "shutting down"),
        (RefusalKind::Overloaded, Wire::Overloaded as i32, "overloaded"),
        // The generated enum is exhaustive, so adding a variant would be a breaking change.
        (RefusalKind::Certificate, 10, "no valid certificate"),
    ]
};

impl RefusalKind {
    /// Whether a retry with the same configuration and the same `MemberId` is pointless.
    #[must_use]
    pub const fn is_permanent(self) -> bool {
        !matches!(self, Self::ShuttingDown | Self::Overloaded | Self::Other)
    }
}

impl fmt::Display for RefusalKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(KINDS.iter().find(|(kind, ..)| kind == self).map_or("refused", |(.., words)| words))
    }
}

impl Refusal {
    /// A refusal with the first 256 characters of `detail`.
    pub fn new(kind: RefusalKind, detail: impl fmt::Display) -> Self {
        Self { kind, detail: alloc::format!("{detail}").chars().take(MAX_DETAIL).collect() }
    }

    /// The refusal in a peer's answer; `None` when it accepts.
    pub(super) fn read(response: &ConnectResponse) -> Option<Self> {
        let kind = match connect_response::Refusal::try_from(response.refusal) {
            Ok(connect_response::Refusal::None) if response.blocked => RefusalKind::Blocked,
            Ok(connect_response::Refusal::None) => return None,
            _ => KINDS
                .iter()
                .find(|(_, wire, _)| *wire == response.refusal)
                .map_or(RefusalKind::Other, |(kind, ..)| *kind),
        };
        Some(Self::new(kind, &response.detail))
    }
}

impl From<Refusal> for ConnectResponse {
    fn from(refusal: Refusal) -> Self {
        let wire = KINDS.iter().find(|(kind, ..)| *kind == refusal.kind).map(|(_, wire, _)| *wire);
        Self {
            blocked: refusal.kind == RefusalKind::Blocked,
            refusal: wire.unwrap_or(connect_response::Refusal::Overloaded.into()),
            detail: refusal.detail,
            ..Self::default()
        }
    }
}
