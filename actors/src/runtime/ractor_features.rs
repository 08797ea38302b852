//! Adapts this crate to the features `cluster` and `async-trait` of ractor.
//!
//! Any crate of a program may enable them, and both change what an implementation of ractor's traits must look like.
//! `cfg` cannot test the features of a dependency, so they are detected by the names that they make ractor export.
//! `.ci/neighbours` compiles and runs the combinations.
//!
//! - Put `#[async_trait]` on each `impl Actor`. The crate root imports that name.
//! - Call `local_message!` for each type that is the `Msg` of an actor.

/// Makes a type a `ractor::Message` that is sent only within its process.
///
/// Without `cluster`, every type is a message, so an `impl Message` would conflict. With it, every `BytesConvertable`
/// is one, and the glob import shadows the local trait of that name. ractor converts a message only for an actor in
/// another process, and allows the conversions to panic.
macro_rules! local_message {
    ($message:ty) => {
        #[allow(dead_code, unused_imports, reason = "either the trait or the import is used")]
        const _: () = {
            trait BytesConvertable {
                fn into_bytes(self) -> Vec<u8>;
                fn from_bytes(bytes: Vec<u8>) -> Self;
            }
            {
                use ractor::*;

                #[doc(hidden)]
                impl BytesConvertable for $message {
                    fn into_bytes(self) -> Vec<u8> {
                        panic!("a {} cannot be sent through ractor_cluster", stringify!($message))
                    }

                    fn from_bytes(_: Vec<u8>) -> Self {
                        let name = stringify!($message);
                        gristmill_messages::logging::warn!("a {name} cannot be received through ractor_cluster");
                        // ractor catches this and drops the message. Unlike `panic!`, it runs no panic hook.
                        std::panic::resume_unwind(Box::new(()))
                    }
                }
            }
        };
    };
}

pub(crate) use local_message;
