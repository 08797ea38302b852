//! The grain and its protobuf messages.
//!
//! This form is the closest to protoactor-go. Most programs write a struct grain instead, as the README does.

use gristmill::{Call, Grain, GrainContext, GrainError, Reply};

/// A virtual actor: callers address it by kind and name, and the cluster activates it on demand.
#[derive(Default)]
pub(crate) struct Greeter;

impl Grain for Greeter {
    /// Receives one message at a time, like `Receive` in protoactor-go.
    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let Hello { from } = call.decode()?;
        let text = format!("hello {from}, I am {}", context.identity().identity);
        Reply::message(&Greeting { text, member: context.cluster().address().to_string() })
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Hello {
    #[prost(string, tag = "1")]
    pub(crate) from: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Greeting {
    #[prost(string, tag = "1")]
    pub(crate) text: String,
    /// The address of the member that hosts the greeter.
    #[prost(string, tag = "2")]
    pub(crate) member: String,
}

/// The message of the topic.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct News {
    #[prost(string, tag = "1")]
    pub(crate) text: String,
}

// A message is sent with its name. For a `.proto` file, prost-build generates these with `enable_type_names()`.
impl prost::Name for Hello {
    const PACKAGE: &str = "example";
    const NAME: &str = "Hello";
}

impl prost::Name for Greeting {
    const PACKAGE: &str = "example";
    const NAME: &str = "Greeting";
}

impl prost::Name for News {
    const PACKAGE: &str = "example";
    const NAME: &str = "News";
}
