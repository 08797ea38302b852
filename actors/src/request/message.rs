use gristmill_core::placement::demand::Trigger;
use gristmill_messages::Payload;
use prost::Message;
use smol_str::SmolStr;

use crate::call::KeyedCall;
use crate::call::Running;
use crate::call::demand::trigger_of;
use crate::node::Unsent;

/// A message with its name. Each attempt encodes it again, because most calls need only one attempt.
pub(crate) trait Outgoing: Sync {
    fn name(&self) -> &str;
    fn owned_name(&self) -> SmolStr;
    fn encode(&self) -> Payload;

    /// The trigger for which its grain is looked up.
    fn trigger(&self) -> Trigger {
        trigger_of(self.name(), || self.encode())
    }

    /// Whether the grain answers it concurrently with its turns.
    fn is_read(&self) -> bool {
        false
    }

    /// Encodes it with an idempotency key.
    fn encode_keyed(&self, key: &str) -> Payload {
        encode_keyed(key, self.name(), &self.encode())
    }
}

/// A name, and a message that is not encoded yet.
pub(crate) struct Typed<'a, M>(pub(crate) &'static str, pub(crate) &'a M);

/// A name, and the bytes of a message.
pub(crate) struct Encoded(pub(crate) SmolStr, pub(crate) Payload);

/// What the sender of a message waits for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Expect {
    Reply,
    Nothing,
}

impl Expect {
    pub(super) const fn of(message: &Unsent) -> Self {
        if message.is_call { Self::Reply } else { Self::Nothing }
    }
}

impl<M: Message> Outgoing for Typed<'_, M> {
    fn name(&self) -> &str {
        self.0
    }

    fn owned_name(&self) -> SmolStr {
        SmolStr::new_static(self.0)
    }

    fn encode(&self) -> Payload {
        Payload::encode(self.1)
    }
}

impl Encoded {
    pub(super) fn boxed(name: &'static str, bytes: Vec<u8>) -> Box<dyn Outgoing + Send> {
        Box::new(Self(SmolStr::new_static(name), bytes.into()))
    }
}

impl Outgoing for Encoded {
    fn name(&self) -> &str {
        &self.0
    }

    fn owned_name(&self) -> SmolStr {
        self.0.clone()
    }

    fn encode(&self) -> Payload {
        self.1.clone()
    }
}

impl Outgoing for Box<dyn Outgoing + Send> {
    fn name(&self) -> &str {
        (**self).name()
    }

    fn owned_name(&self) -> SmolStr {
        (**self).owned_name()
    }

    fn encode(&self) -> Payload {
        (**self).encode()
    }
}

fn encode_keyed(key: &str, method: &str, message: &[u8]) -> Payload {
    KeyedCall { key, method, message, job_depth: Running::job_depth(), ..KeyedCall::default() }.encode()
}
