use crate::request::GrainClient;

/// The client of a service in a `.proto` file. `gristmill-build` implements it, and `gristmill-grpc` serves it.
///
/// Do not implement it yourself: its hidden items are shared by these crates, and may change.
pub trait ProtoService: GrainClient {
    /// The full name, such as `shop.v1.Account`.
    const SERVICE: &'static str;

    /// For each method its name in the file, its name in a call to the grain, and whether it is idempotent.
    #[doc(hidden)]
    const METHODS: &'static [(&'static str, &'static str, bool)];

    /// An encoded `FileDescriptorSet` with its file and all that this imports.
    const DESCRIPTORS: &'static [u8];
}
