//! The attribute macro of `gristmill`, which re-exports it.

mod arguments;
mod grain;

use proc_macro::TokenStream;

/// Makes a trait the contract of a kind of grain: what its callers can ask, and what its grains implement.
///
#[doc = include_str!("example.md")]
///
/// # The calls
/// Each method is an `async fn` that takes at most one prost message, besides a `&GrainContext` if it wants one, and
/// returns `Result<T, GrainError>` with another message. Numbers, `bool`, `String`, `Vec<u8>`, `Bytes` and `()` are
/// messages too. Several values go into a struct that derives `prost::Message`.
///
/// A call is sent under the name of its method, and a member that does not know it answers `UNIMPLEMENTED`. While
/// members of two versions run, messages may get new fields, but a method must keep its types: add another one instead.
///
/// The context names the grain and calls others: `AccountClient::new(context.cluster(), "bob")`. Such a call has the
/// time that is left for the one that the grain handles. To clean up after a timeout, give it a `deadline` of its own.
///
/// | before a method | what it does |
/// | --- | --- |
/// | `#[call(idempotent)]` | it may run twice: it is retried until its deadline, also when its outcome is unknown |
/// | `#[call(one_way)]` | its callers do not wait for it. It returns nothing |
///
/// # What is added
/// - To the trait: `on_activate`, `on_deactivate` and `receive` as in `gristmill::Grain`, each with a default, and
///   `kind`, which makes the kind for the configuration. Its name is that of the trait in snake case, or the one in
///   `#[gristmill::grain(kind = "name")]`, for short `#[gristmill::grain("name")]`.
/// - Also to the trait: for each method that takes no message, or a `Reminder`, a constant with its name, such as
///   `BALANCE`. Timers and reminders call the method by it: `context.timer(Self::BALANCE, period)`.
/// - `AccountClient`, which calls the grains. `deadline` and `idempotent` return one with that option.
///   `#[gristmill::grain(client = Teller)]` gives it another name.
/// - `client.once(key)`, which returns a client whose calls have this idempotency key. The client provides it through
///   `Deref`, so a method of your own named `once` takes precedence; `(*client).once(key)` still reaches this one.
///
/// To test code that calls a grain, start a member in the test that hosts another implementation of the trait.
#[proc_macro_attribute]
pub fn grain(arguments: TokenStream, item: TokenStream) -> TokenStream {
    grain::expand(arguments.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Returns its item unchanged. `gristmill` uses it where ractor does not export the attribute of this name.
#[doc(hidden)]
#[proc_macro_attribute]
pub fn async_trait(_: TokenStream, item: TokenStream) -> TokenStream {
    item
}
