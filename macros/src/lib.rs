//! The attribute macros of `gristmill`, which re-exports them.

mod arguments;
mod grain;
mod struct_grain;
mod value;

use proc_macro::TokenStream;
use syn::Item;

/// Defines a kind of grain, and generates a typed client for it.
///
/// On an `impl` block it defines a *struct grain*, which needs the feature `serde`. The struct is the state, and each
/// method is a call. For the attribute on a trait, see [Trait grains](#trait-grains).
///
#[doc = include_str!("example.md")]
///
/// # State
/// The state is a struct or an enum without generic parameters. It implements `Default`, `Clone`, `Serialize` and
/// `Deserialize`, and is stored as JSON. A grain that has never been changed has the default state. The block stays as
/// it is written, so a unit test can call the methods directly. Put helper functions into another `impl` block.
/// An attribute macro that adds or changes items of the block belongs above `#[grain]`, which otherwise misses that.
///
/// Declare each `Collection` and `Index` as a constant in the block. Host the grain with `Kind::of::<Account>()`.
///
/// # Methods
/// | a method with | is a | it runs | optional context |
/// | --- | --- | --- | --- |
/// | `&mut self` | change | alone, as a transaction: an error or a panic undoes it | `&Turn<Self>` |
/// | `&self` | read | concurrently with everything else, on a snapshot of the state | `&View<Self>` |
/// | `&self`, returning `impl Stream<Item = T>` | stream | as a read, until its caller drops it | `&View<Self>` |
/// | `&Job<Self>` instead of `self` | job | concurrently, in recorded steps, across crashes: see `Job` | |
///
/// Methods may be `async`. Arguments and results are owned serde types. Any other parameter by reference is a service:
/// it is not sent, but is the value that the host passes to `Kind::with`. All methods use the same type for it.
///
/// | return type | errors |
/// | --- | --- |
/// | `T` | none |
/// | `Result<T, E>` | a refusal, which is final. `E` implements `Error`, `Serialize` and `Deserialize` |
/// | `Result<T, CallError>` | a failure, which a retry may resolve |
/// | `Result<T, CallError<E>>` | either |
///
/// A stream may be the `T` of any of these, and so may its items, with the same `E`. Only a parent job receives the `T`
/// of a job.
///
/// The names of the type, its methods and their parameters are stored and sent. `docs/guide/changing.md` in the
/// repository has the rules for changing them.
///
/// | method attribute | effect |
/// | --- | --- |
/// | `#[call(name = "old")]` | sets the method's name on the wire, to keep it after a rename |
/// | `#[call(self_only)]` | accepts only calls of the grain itself, through `me()` |
/// | `#[call(subscriber)]` | handles the messages of topics that have the type of its one argument |
/// | `#[call(write_behind)]` | answers this change from memory, and stores it within `Kind::write_behind_delay`, so **a crash can lose it**. It still commits first if it has a durable effect or an idempotency key, or is a durable call |
/// | `#[call(job_limit)]` | queues the jobs of the grain, and returns their `JobLimit`. It takes `&self` and, for queues, an `Option` of their name. It is not on the client |
/// | `#[call(on_activate)]` | runs this change before anything else in each activation. It has no arguments, and is not on the client |
/// | `#[call(on_deactivate)]` | runs this change at each planned end of an activation. It may take a `DeactivationReason`, and is not on the client |
/// | `#[call(prost = "pay")]` | serves the calls of a trait grain's `pay`. The method takes at most one prost message, returns one, and is not on the client |
///
/// # Options
/// | option | default | effect |
/// | --- | --- | --- |
/// | `kind = "account"`, or `"account"` | the type's name in snake case | names the kind. It is stored, so set it before you rename the type |
/// | `client = Teller` | `AccountClient` | names the client |
/// | `name_type = Uuid` | `String` | sets the type of the grain's name: any serde type |
/// | `memory` | | stores no state. The struct needs only `Default` and `Clone`, and has no collections, indexes, jobs or `write_behind` |
/// | `movable` | | with `memory`, keeps the state and the typed timers when the grain moves to another member, as in a deploy. The struct also needs `Serialize` and `Deserialize`, and has up to 15 MiB of JSON. A crash still resets it, and so does idleness without `Kind::idle_after(None)` |
/// | `schema = 2` | 1 | sets the schema version to write. A stored version never decreases |
/// | `reads_schema = 3` | `schema` | sets the highest schema version that this program loads |
/// | `contract` | | enables `gristmill_testkit::assert_contract`. It needs the feature `contract`, and `schemars::JsonSchema` on all types |
/// | `writes_prost = Balance` | | stores the state as a trait grain's message, and reads both forms. It needs `From` in both directions |
/// | `reads_prost = Balance` | | stores JSON, and also reads that message |
///
/// # The client
/// `AccountClient::new(&context, name)` takes a `ClusterContext`, a `Turn`, a `View`, a `Job` or a `GrainContext`. The
/// client's other methods are yours, with the same visibility. That does not restrict the calls that a member accepts.
///
/// A change returns a `calls::Request`, which does nothing until it is awaited or passed to `Turn::send`. Its options
/// are `once`, `deadline`, `idempotent`, `with` and `one_way`. A read returns a `calls::ReadRequest`, which has
/// `deadline` and `with`. Awaiting either yields a `Result<T, CallError<E>>`. A stream returns a
/// `calls::StreamRequest`, which also has `follow`, and a job a `durable::JobCall`. `client.as_ref()` is the
/// `GrainRef`.
///
/// # Trait grains
/// On a trait, the attribute defines the interface of a *trait grain*, which another type implements. Such a grain
/// exchanges protobuf messages, runs all its methods one at a time, and loads and saves its state itself.
/// `gristmill::State` has an example. Of the options, it takes `kind` and `client`.
///
/// Each method is an `async fn` that takes at most one prost message and optionally a `&GrainContext`, or a `&Turn` to
/// run as a transaction. It returns `Result<T, GrainError>`, where `T` is also a message. Numbers, `bool`, `String`,
/// `Vec<u8>`, `Bytes` and `()` are messages too. To pass several values, use a struct that derives `prost::Message`.
///
/// A streaming method returns `Result<impl Stream<Item = Result<T, GrainError>>, GrainError>`, and takes no `&Turn`.
/// Its stream runs concurrently with later turns, so it cannot borrow the grain: write `+ 'static` in the
/// implementation. The client's method returns a `calls::MessageStream<T>`.
///
/// Calls are dispatched by method name, and a member that does not know the name returns `UNIMPLEMENTED`. During a
/// rolling upgrade, messages may gain fields, but a method must keep its types: add a new method instead. Unless the
/// grain implements `receive`, `ClusterContext::request` calls the only method that takes the message's type.
///
/// The context identifies the grain and calls other grains: `AccountClient::new(context.cluster(), "bob")`. A nested
/// call inherits the deadline of the call being handled. To clean up after a timeout, give it its own `deadline`.
///
/// | method attribute | effect |
/// | --- | --- |
/// | `#[call(idempotent)]` | the call may run twice: it is retried until its deadline, even after an unknown outcome |
/// | `#[call(one_way)]` | callers do not wait for a reply, and the method returns nothing |
///
/// It generates these items:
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
        Ok(Item::Impl(block)) => struct_grain::expand(arguments.into(), block, cfg!(feature = "serde")).into(),
        Ok(Item::Struct(state)) => struct_grain::misplaced(&state.ident, &state).into(),
        Ok(Item::Enum(state)) => struct_grain::misplaced(&state.ident, &state).into(),
        _ => grain::expand(arguments.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into(),
    }
}

/// Derives serde's `Serialize` and `Deserialize` for a struct or an enum, and proves that its JSON decodes unchanged.
///
/// Gristmill otherwise decodes each value that it sends or stores, to check that. It skips the check for a state, a
/// result or a stream item of such a type, and for a call whose arguments all have such types. The JSON is the same as
/// with the derives, so you can add or remove the attribute at any time.
///
#[doc = include_str!("value/example.md")]
///
/// Put it where serde's derives would be: below attribute macros such as `#[skip_serializing_none]`, and above
/// `#[serde(…)]`. serde ignores what a macro below it changes, which causes a warning.
///
/// # Fields
/// Each field has one of these types:
///
/// - another `#[gristmill::value]`;
/// - an integer, `NonZero`, a float, `bool`, `char`, `()`, `String`, `Blob`, `Duration`, `SystemTime`, `PathBuf`,
///   `IpAddr` or `PhantomData`;
/// - `uuid::Uuid`, `chrono::DateTime<Utc>`, `chrono::NaiveDate`, `jiff::Timestamp` or `jiff::civil::Date`, which need
///   Gristmill's feature for that crate, and the crate's feature `serde`;
/// - an `Option`, `Result`, `Box`, array, `Vec`, `VecDeque`, set or map of the standard library, or a tuple of up to
///   four, of these types. So may an `Arc`, with serde's feature `rc`.
///
/// The type must not contain itself. If it does so through another type, the compiler reports a cycle (E0391). A
/// generic type skips the check only with parameters for which its fields have such types.
///
/// # Attributes of serde
/// It accepts `default`, `rename = "…"`, `rename_all = "…"`, `rename_all_fields = "…"`, `alias`,
/// `skip_serializing_if = "Option::is_none"`, `deny_unknown_fields` and `transparent`. For any other attribute or type,
/// use serde's derives instead.
///
/// A value that JSON cannot represent is still rejected when it is sent or stored, such as NaN, `Some(None)` or a map
/// with tuples as keys.
#[proc_macro_attribute]
pub fn value(arguments: TokenStream, item: TokenStream) -> TokenStream {
    value::expand(&arguments.into(), &item.into()).into()
}

/// The part of `#[value]` that inspects the type. As a derive, it sees the same fields and attributes as serde does,
/// after `cfg` and `cfg_attr`.
#[doc(hidden)]
#[proc_macro_derive(Plain)]
pub fn plain(item: TokenStream) -> TokenStream {
    syn::parse(item).and_then(value::prove).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// The part of `#[value]` that warns if [`AfterMacros`] sees other input for serde.
#[doc(hidden)]
#[proc_macro_derive(BeforeMacros)]
pub fn before_macros(item: TokenStream) -> TokenStream {
    value::order::before_macros(&syn::parse_macro_input!(item)).into()
}

/// The part of `#[value]` that sees the type after all attribute macros.
#[doc(hidden)]
#[proc_macro_derive(AfterMacros)]
pub fn after_macros(item: TokenStream) -> TokenStream {
    value::order::after_macros(&syn::parse_macro_input!(item)).into()
}

/// Returns its item unchanged. `gristmill` uses it where ractor does not export the attribute of this name.
#[doc(hidden)]
#[proc_macro_attribute]
pub fn async_trait(_: TokenStream, item: TokenStream) -> TokenStream {
    item
}
