//! The attribute macro of `gristmill`, which re-exports it.

mod arguments;
mod grain;
mod structure;

use proc_macro::TokenStream;
use syn::Item;

/// Defines the interface of a grain kind from a trait, and generates a typed client for it.
///
#[doc = include_str!("example.md")]
///
/// # Methods
/// Each method is an `async fn` that takes at most one prost message and optionally a `&GrainContext`, or a `&Turn` to
/// run as a transaction. It returns `Result<T, GrainError>`, where `T` is also a message. Numbers, `bool`, `String`,
/// `Vec<u8>`, `Bytes` and `()` are messages too. To pass several values, use a struct that derives `prost::Message`.
///
/// Calls are dispatched by method name, and a member that does not know the name returns `UNIMPLEMENTED`. During a
/// rolling upgrade, messages may gain fields, but a method must keep its types: add a new method instead.
///
/// The context identifies the grain and calls other grains: `AccountClient::new(context.cluster(), "bob")`. A nested
/// call inherits the deadline of the call being handled. To clean up after a timeout, give it its own `deadline`.
///
/// | method attribute | effect |
/// | --- | --- |
/// | `#[call(idempotent)]` | the call may run twice: it is retried until its deadline, even after an unknown outcome |
/// | `#[call(one_way)]` | callers do not wait for a reply, and the method returns nothing |
///
/// # Generated items
/// - On the trait: `on_activate`, `on_deactivate` and `receive` as in `gristmill::Grain`, each with a default, and
///   `kind`, which creates the kind to register in the configuration. The kind's name is the trait's name in snake
///   case, unless you set it with `#[gristmill::grain(kind = "name")]` or `#[gristmill::grain("name")]`.
/// - On the trait: a constant such as `BALANCE` with the name of each method that takes no message, or a `Reminder`.
///   Timers and reminders refer to the method by this constant: `context.timer(Self::BALANCE, period)`.
/// - `AccountClient`, the typed client. `deadline` and `idempotent` return a client with that option set.
///   `#[gristmill::grain(client = Teller)]` renames it.
/// - `client.once(key)`, which returns a client whose calls have this idempotency key. The client provides it through
///   `Deref`, so a method of your own named `once` takes precedence; `(*client).once(key)` still reaches this one.
///
/// To test code that calls a grain, start a member in the test that hosts another implementation of the trait.
#[proc_macro_attribute]
pub fn grain(arguments: TokenStream, item: TokenStream) -> TokenStream {
    match syn::parse(item.clone()) {
        Ok(Item::Impl(block)) => structure::expand(arguments.into(), block, cfg!(feature = "serde")).into(),
        Ok(Item::Struct(state)) => structure::misplaced(&state.ident, &state).into(),
        Ok(Item::Enum(state)) => structure::misplaced(&state.ident, &state).into(),
        _ => grain::expand(arguments.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into(),
    }
}

/// Returns its item unchanged. `gristmill` uses it where ractor does not export the attribute of this name.
#[doc(hidden)]
#[proc_macro_attribute]
pub fn async_trait(_: TokenStream, item: TokenStream) -> TokenStream {
    item
}
