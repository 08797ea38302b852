//! The messages and replies of the library.
//!
//! Their names begin with `+`, unlike those of methods and protobuf messages, so a member rejects one that it does not
//! know. A released name never changes.

use gristmill_core::transaction::{job, series, subscription};
use smol_str::SmolStr;

/// Defines an enum with the name that each variant has on the wire.
macro_rules! names {
    ($(#[$doc:meta])* enum $type:ident { $($(#[$about:meta])* $variant:ident = $name:expr,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum $type {
            $($(#[$about])* $variant,)+
        }

        impl $type {
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$variant),+];

            /// `None` for the name of a method or a protobuf message, and for one that only a newer version knows.
            #[inline]
            pub(crate) fn of(name: &str) -> Option<Self> {
                if is_reserved_name(name) { Self::find(name) } else { None }
            }

            fn find(name: &str) -> Option<Self> {
                match name {
                    $(_ if name == $name => Some(Self::$variant),)+
                    _ => None,
                }
            }

            #[inline]
            pub(crate) const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }

        impl From<$type> for SmolStr {
            #[inline]
            fn from(message: $type) -> Self {
                Self::new_static(message.name())
            }
        }
    };
}

names! {
    /// A message of the library.
    enum Reserved {
        /// A [`KeyedCall`](crate::call::KeyedCall).
        Keyed = "+once",
        /// A call with [metadata](crate::calls::MetadataKey). It may be keyed, and is unwrapped when it arrives.
        WithMetadata = "+with",
        /// A part of an atomic call. Its first fields are those of a [`KeyedCall`](crate::call::KeyedCall).
        Atomic = "+atomic",
        /// Asks how far such a part is, or cancels it. It bypasses the mailbox.
        Probe = "+probe",
        /// Pulls a batch of a stream, or renews the stream.
        Pull = "+pull",
        /// Ends a stream.
        Close = "+close",
        /// Tells a member that the sender still reads its streams. It is addressed to no activation.
        Heartbeat = "+heartbeat",
        /// Checks a link. The receiver rejects it.
        Ping = "+ping",
        /// A call that passes through a third member.
        Relay = "+relay",
        /// A call that is addressed [by identity](crate::call::by_identity).
        ByIdentity = "+identity",
        /// Asks whether a grain that was called by identity is active yet. It activates nothing.
        IsActive = "+active",
        /// Gives a turn to a typed timer. It never leaves the node.
        Tick = "+tick",
        /// A message of a job to its grain, or the wake-up of the grain's jobs.
        Job = job::JOB,
        /// The scheduled call of a grain with queued or paused jobs.
        Queue = job::QUEUE,
        /// The durable call that answers the parent of a job, or cancels a child.
        Child = job::CHILD,
        /// The scheduled call that stores a recurring call.
        Series = series::SERIES,
        /// A message of a stored topic.
        Published = "+published",
        /// Gives a turn to background work that has waited for its permit. It never leaves the node.
        Permitted = "+permitted",
        /// The durable call by which a subscriber retries a message of a topic.
        Deferred = subscription::DEFERRED,
        /// Prompts the grain to scan for durable calls.
        Wake = "+wake",
        /// Gives a turn to durable calls that have already been read.
        Ticket = "+next",
        /// Runs the `on_activate` of a dormant grain for a read, or for a singleton that its owner does not declare.
        Start = "+start",
        /// Deletes the grain.
        Delete = "+delete",
        /// Retries or discards calls that the grain has scheduled, for an operator.
        Change = "+change",
        /// Waits for earlier one-way messages to be forwarded. It also marks that point in a backlog or a mailbox.
        Flush = "+flush",
    }
}

names! {
    /// A reply of the library.
    enum ReservedReply {
        /// To [`Reserved::ByIdentity`]: the grain's reply, with its activation.
        Located = "+located",
        /// To the same: the grain has not activated.
        Unresolved = "+unresolved",
        /// Opens a stream.
        Stream = "+stream",
        /// To [`Reserved::Atomic`]: the stored results of a duplicate.
        Stored = "+stored",
        /// This and the next three answer a [`Reserved::Published`] whose handler has not run.
        Passed = "+passed",
        Early = "+early",
        Defer = "+defer",
        Unsubscribed = "+unsubscribed",
        /// That of a method that was called by its message, if the type of the reply has no name on the host.
        Unnamed = "+unnamed",
    }
}

/// How a mailbox treats a [`Reserved`] message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It wraps the call of a method, which [`KeyedCall::decode`](crate::call::KeyedCall::decode) finds.
    Method,
    /// Only a topic or the runner of a job waits for its answer, so it yields to other callers.
    Background,
    /// It need not be redelivered, because the next activation finds its work anyway.
    Hint,
    /// It gets no special treatment, or reaches no mailbox.
    Other,
}

impl Reserved {
    #[inline]
    pub(crate) const fn purpose(self) -> Purpose {
        match self {
            Self::Keyed | Self::Atomic => Purpose::Method,
            Self::Job | Self::Published => Purpose::Background,
            Self::Ticket | Self::Wake | Self::Start | Self::Permitted => Purpose::Hint,
            Self::WithMetadata
            | Self::Probe
            | Self::Pull
            | Self::Close
            | Self::Heartbeat
            | Self::Ping
            | Self::Relay
            | Self::ByIdentity
            | Self::IsActive
            | Self::Tick
            | Self::Queue
            | Self::Child
            | Self::Series
            | Self::Deferred
            | Self::Delete
            | Self::Change
            | Self::Flush => Purpose::Other,
        }
    }
}

/// Whether a name belongs to the library, possibly to a newer version of it.
#[inline]
pub(crate) fn is_reserved_name(name: &str) -> bool {
    name.as_bytes().first() == Some(&b'+')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_messages_keep_their_names() {
        let golden = "+once +with +atomic +probe +pull +close +heartbeat +ping +relay +identity +active +tick +job \
                      +queue +child +every +published +permitted +deferred +wake +next +start +delete +change +flush";
        assert_eq!(golden.split(' ').map(|name| Reserved::of(name).unwrap()).collect::<Vec<_>>(), Reserved::ALL);
    }

    #[test]
    fn released_replies_keep_their_names() {
        let golden = "+located +unresolved +stream +stored +passed +early +defer +unsubscribed +unnamed";
        let replies: Vec<_> = golden.split(' ').map(|name| ReservedReply::of(name).unwrap()).collect();
        assert_eq!(replies, ReservedReply::ALL);
    }

    #[test]
    fn message_of_a_newer_version_is_reserved_but_unknown() {
        assert!(is_reserved_name("+future"));
        assert_eq!(Reserved::of("+future"), None);
        assert!(!is_reserved_name("once"));
    }
}
