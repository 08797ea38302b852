use crate::request::GrainClient;

/// The client of a service in a `.proto` file. `gristmill-build` implements it, and `gristmill-grpc` serves it.
///
/// Do not implement it yourself: its hidden items are internal to these crates and may change.
pub trait ProtoService: GrainClient {
    /// The full name, such as `shop.v1.Account`.
    const SERVICE: &'static str;

    /// For each unary method: its name in the `.proto` file, its name in a grain call, and whether it is idempotent.
    #[doc(hidden)]
    const METHODS: &'static [(&'static str, &'static str, bool)];

    /// The same for each server-streaming method.
    #[doc(hidden)]
    const STREAMING_METHODS: &'static [(&'static str, &'static str, bool)] = &[];

    /// An encoded `FileDescriptorSet` that contains the service's file and all its imports.
    const DESCRIPTORS: &'static [u8];
}
