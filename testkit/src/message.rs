//! The messages of a [`TestGrain`](crate::TestGrain).

use prost::Message;

/// Adds to the grain's sum. The reply is a [`Total`].
#[derive(Clone, PartialEq, Message)]
pub struct Add {
    /// The amount to add.
    #[prost(int64, tag = "1")]
    pub amount: i64,
}

/// The sum of all [`Add`] messages to this activation.
#[derive(Clone, PartialEq, Message)]
pub struct Total {
    /// The sum.
    #[prost(int64, tag = "1")]
    pub value: i64,
}

/// Echoes a text. The reply is [`Said`]. Tests also publish it to topics.
#[derive(Clone, PartialEq, Message)]
pub struct Say {
    /// The text.
    #[prost(string, tag = "1")]
    pub text: String,
}

impl Say {
    /// Creates a message that echoes `text`.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into() }
    }
}

/// The reply of a test grain, which identifies the activation.
#[derive(Clone, PartialEq, Message)]
pub struct Said {
    /// The text.
    #[prost(string, tag = "1")]
    pub text: String,
    /// The id of the hosting member.
    #[prost(string, tag = "2")]
    pub member: String,
    /// The id of the activation.
    #[prost(string, tag = "3")]
    pub activation: String,
    /// The number of messages that this activation has handled.
    #[prost(uint64, tag = "4")]
    pub turn: u64,
}

/// Blocks until [`Probe::release`](crate::Probe::release). The reply is [`Said`] with an empty text.
#[derive(Clone, PartialEq, Message)]
pub struct Wait {}

/// Makes the grain reject the call with [`FailedPrecondition`](gristmill::ErrorCode::FailedPrecondition).
#[derive(Clone, PartialEq, Message)]
pub struct Fail {
    /// The error's message.
    #[prost(string, tag = "1")]
    pub text: String,
}

/// Makes the grain panic.
#[derive(Clone, PartialEq, Message)]
pub struct Panic {}

/// Deactivates the grain. The reply is [`Said`] with an empty text.
#[derive(Clone, PartialEq, Message)]
pub struct Stop {}

/// Sends [`Say`] to another grain, and returns that grain's [`Said`].
#[derive(Clone, PartialEq, Message)]
pub struct Forward {
    /// The kind of the target grain.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// The name of the target grain.
    #[prost(string, tag = "2")]
    pub identity: String,
    /// The text.
    #[prost(string, tag = "3")]
    pub text: String,
}

macro_rules! named {
    ($($message:ident),*) => {
        $(impl prost::Name for $message {
            const NAME: &'static str = stringify!($message);
            const PACKAGE: &'static str = "gristmill.testkit";
        })*
    };
}

named!(Add, Total, Say, Said, Wait, Fail, Panic, Stop, Forward);
