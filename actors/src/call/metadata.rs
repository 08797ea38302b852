//! Typed values that accompany a call, and that the calls which it causes inherit.

mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::job::CallingJob;
use gristmill_messages::{Payload, logging};
use prost::Message;

use self::text::{Notation, Text};
use super::awaited::GrainMethod;
use super::request_error::RequestError;
use super::reserved::Reserved;

/// The total size of the names and values of a call.
pub(crate) const MAX_METADATA_BYTES: usize = 4 * 1024;

/// The key of a value that accompanies calls, such as the caller's tenant.
///
#[cfg_attr(feature = "serde", doc = "```")]
#[cfg_attr(not(feature = "serde"), doc = "```ignore")]
/// use gristmill::calls::MetadataKey;
/// use gristmill::{CallError, Turn};
///
/// const USER: MetadataKey<String> = MetadataKey::new("user");
///
/// #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// pub struct Page {
///     editor: Option<String>,
/// }
///
/// #[gristmill::grain]
/// impl Page {
///     pub fn edit(&mut self, turn: &Turn<Self>) {
///         self.editor = turn.metadata(USER);
///     }
/// }
///
/// async fn edit(page: &PageClient) -> Result<(), CallError> {
///     page.edit().with(USER, "alice".into()).await
/// }
/// ```
///
/// The direct calls, durable calls and jobs that a method sends inherit its metadata. A call has at most 4 KiB of it.
/// Any node can set any value, so metadata is as trustworthy as the nodes of the cluster.
pub struct MetadataKey<T> {
    name: &'static str,
    is_idempotency_scope: bool,
    value: PhantomData<fn(T) -> T>,
}

/// The type of a [metadata](MetadataKey) value: any serde type, or only `String` without the feature `serde`. It is
/// sent as its JSON, without quotes if that is a string. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the value of metadata",
    label = "needs `#[derive(Serialize, Deserialize)]`, and the feature `serde` of gristmill"
)]
pub trait MetadataValue: Text {}

#[diagnostic::do_not_recommend]
impl<T: Text> MetadataValue for T {}

impl<T: MetadataValue> MetadataKey<T> {
    /// Declares a key. Durable calls store its name, so do not change that.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { name, is_idempotency_scope: false, value: PhantomData }
    }

    /// Gives each value its own [idempotency keys](crate::GrainRef::once), so that no caller receives the stored reply
    /// of another.
    ///
    /// ```
    /// use gristmill::calls::MetadataKey;
    ///
    /// const USER: MetadataKey<String> = MetadataKey::new("user").idempotency_scope();
    /// ```
    ///
    /// It applies to each call for which `with` or a gateway sets the value, but not to calls that inherit it. Calls
    /// without the value share their keys with each other. To call a trait grain with a scope, set the value on the
    /// `GrainRef` that you pass to `from_grain`.
    ///
    /// A retry in another scope **runs again**. Use a stable id, and not a token or a value that contains roles. For
    /// the same reason, a retry runs again if its first attempt was sent before the program had this scope.
    #[must_use]
    pub const fn idempotency_scope(self) -> Self {
        Self { is_idempotency_scope: true, ..self }
    }
}

impl<T> MetadataKey<T> {
    /// The name of the key.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }
}

impl<T> Clone for MetadataKey<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for MetadataKey<T> {}

impl<T> fmt::Debug for MetadataKey<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MetadataKey").field(&self.name).finish()
    }
}

/// The metadata of a call. Most calls have none.
#[derive(Clone, Default)]
pub(crate) struct Values(Option<Arc<Contents>>);

#[derive(Clone, Default)]
struct Contents {
    /// The text of each value, and the [`Notation`] of those whose text is ambiguous.
    entries: BTreeMap<String, String>,
    /// The caller is the grain itself. This is not inherited.
    is_own: bool,
    /// The grain has sent this one-way message to itself, through any client. This is neither sent nor inherited.
    is_self_sent: bool,
    /// The call is a hook, a tick or a presence call. This is neither sent nor inherited.
    is_implicit: bool,
    /// This is not inherited.
    must_not_create: bool,
    /// This is not inherited.
    calling_job: Option<CallingJob>,
    /// Set for a part of an atomic call, with the first call that it has tried. This is neither sent nor inherited.
    atomic_part: Option<OnceLock<GrainMethod>>,
    /// The names of the values that scope the idempotency key. This is neither sent nor inherited.
    scope: BTreeSet<&'static str>,
    /// The values that would not arrive unchanged, with the reason.
    invalid: BTreeMap<&'static str, String>,
}

/// A call with metadata, or with its whole timeout. A member that does not know this message rejects it, instead of
/// running the call without.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WithMetadata {
    #[prost(btree_map = "string, string", tag = "1")]
    entries: BTreeMap<String, String>,
    #[prost(string, tag = "2")]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = "3")]
    message: Bytes,
    #[prost(bool, tag = "4")]
    is_own: bool,
    /// Version 0.1.2 ignores it.
    #[prost(message, optional, tag = "5")]
    calling_job: Option<CallingJob>,
    /// Version 0.1.4 ignores it.
    #[prost(bool, tag = "6")]
    must_not_create: bool,
    /// See [`with_timeout`]. Version 0.1.5 ignores it.
    #[prost(uint32, tag = "7")]
    timeout_millis: u32,
}

/// The parts of a [wrapped](Values::wrap) call.
pub(crate) struct UnwrappedCall {
    pub(crate) metadata: Values,
    pub(crate) method: String,
    pub(crate) message: Bytes,
    /// See [`with_timeout`].
    pub(crate) timeout: Option<Duration>,
}

impl Values {
    /// The metadata of a durable call.
    pub(crate) fn stored(entries: BTreeMap<String, String>) -> Self {
        Self((!entries.is_empty()).then(|| Arc::new(Contents { entries, ..Contents::default() })))
    }

    #[inline]
    pub(crate) const fn is_none(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn is_own(&self) -> bool {
        self.0.as_ref().is_some_and(|values| values.is_own)
    }

    pub(crate) fn set_own(&mut self) {
        Arc::make_mut(self.0.get_or_insert_default()).is_own = true;
    }

    #[inline]
    pub(crate) fn must_not_create(&self) -> bool {
        self.0.as_ref().is_some_and(|values| values.must_not_create)
    }

    pub(crate) fn forbid_creation(&mut self) {
        Arc::make_mut(self.0.get_or_insert_default()).must_not_create = true;
    }

    /// Whether a call needs to be [wrapped](Self::wrap) for another member.
    pub(crate) fn needs_wrapping(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|it| !it.entries.is_empty() || it.must_not_create || it.is_own || it.calling_job.is_some())
    }

    pub(crate) fn is_self_sent(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.is_self_sent || it.is_own || it.calling_job.is_some())
    }

    pub(crate) fn set_self_sent(&mut self) {
        Arc::make_mut(self.0.get_or_insert_default()).is_self_sent = true;
    }

    #[inline]
    pub(crate) fn is_implicit(&self) -> bool {
        self.0.as_ref().is_some_and(|values| values.is_implicit)
    }

    #[cfg(feature = "serde")]
    pub(crate) fn set_implicit(&mut self) {
        Arc::make_mut(self.0.get_or_insert_default()).is_implicit = true;
    }

    #[cfg(feature = "serde")]
    pub(crate) fn set_atomic_part(&mut self) {
        Arc::make_mut(self.0.get_or_insert_default()).atomic_part = Some(OnceLock::new());
    }

    /// `Some` for a part of an atomic call, which must not call other grains. It holds the first call that was tried.
    #[inline]
    pub(crate) fn atomic_part(&self) -> Option<&OnceLock<GrainMethod>> {
        self.0.as_ref()?.atomic_part.as_ref()
    }

    /// The caller, if that is a job of the called grain.
    #[inline]
    pub(crate) fn calling_job(&self) -> Option<&CallingJob> {
        self.0.as_ref()?.calling_job.as_ref()
    }

    pub(crate) fn set_calling_job(&mut self, job: CallingJob) {
        Arc::make_mut(self.0.get_or_insert_default()).calling_job = Some(job);
    }

    /// A value of another type counts as missing, which must grant no permissions.
    pub(crate) fn get<T: MetadataValue>(&self, key: MetadataKey<T>) -> Option<T> {
        let entries = &self.0.as_ref()?.entries;
        let text = entries.get(key.name)?;
        let exact = Notation::of(key.name, entries).and_then(|notation| T::__from_notation(text, notation));
        let value = exact.or_else(|| T::__from_text(text));
        if value.is_none() {
            logging::warn!(name = key.name, "ignoring metadata that is not a `{}`", std::any::type_name::<T>());
        }
        value
    }

    pub(crate) fn set<T: MetadataValue>(&mut self, key: MetadataKey<T>, value: &T) {
        let Contents { entries, scope, invalid, .. } = Arc::make_mut(self.0.get_or_insert_default());
        if key.is_idempotency_scope {
            scope.insert(key.name);
        }
        match value.__to_text() {
            Ok((text, notation)) => {
                invalid.remove(key.name);
                entries.retain(|entry, _| Notation::subject(entry) != Some(key.name));
                entries.insert(key.name.into(), text);
                entries.extend(notation.map(|notation| notation.entry(key.name)));
            }
            Err(problem) => {
                invalid.insert(key.name, problem);
            }
        }
    }

    /// Returns the entries that scope the idempotency key, sorted by name.
    pub(crate) fn idempotency_scope(&self) -> Vec<(&str, &str)> {
        let Some(contents) = &self.0 else { return Vec::new() };
        let entries = contents.entries.iter().map(|(entry, text)| (entry.as_str(), text.as_str()));
        entries.filter(|(entry, _)| contents.scope.contains(Notation::subject(entry).unwrap_or(entry))).collect()
    }

    #[cfg(feature = "serde")]
    pub(crate) fn clear_idempotency_scope(&mut self) {
        if let Some(contents) = &mut self.0 {
            Arc::make_mut(contents).scope.clear();
        }
    }

    /// Fails if a value that was set for a call of `method` would not arrive unchanged.
    pub(crate) fn check(&self, method: &str) -> Result<(), RequestError> {
        let Some((name, problem)) = self.0.as_ref().and_then(|values| values.invalid.first_key_value()) else {
            return Ok(());
        };
        Err(RequestError::InvalidArguments {
            method: method.into(),
            problem: format!("the metadata `{name}`: {problem}"),
        })
    }

    pub(crate) fn entries(&self) -> BTreeMap<String, String> {
        self.0.as_ref().map(|values| values.entries.clone()).unwrap_or_default()
    }

    /// Adds the values of the causing call for which there is no own one.
    pub(crate) fn inheriting(&self, cause: &Self) -> Self {
        let Some(own) = &self.0 else {
            let has_marks = cause.is_self_sent() || cause.must_not_create() || cause.atomic_part().is_some();
            return if has_marks { Self::stored(cause.entries()) } else { cause.clone() };
        };
        let mut entries = cause.entries();
        entries.retain(|entry, _| Notation::subject(entry).is_none_or(|name| !own.entries.contains_key(name)));
        entries.extend(self.entries());
        let Contents { is_own, must_not_create, .. } = **own;
        let calling_job = own.calling_job.clone();
        Self(Some(Arc::new(Contents { entries, is_own, must_not_create, calling_job, ..Contents::default() })))
    }

    pub(crate) fn size(&self) -> usize {
        self.0.as_ref().map_or(0, |values| size_of_entries(&values.entries))
    }

    /// Encodes a call with this metadata.
    #[cold]
    pub(crate) fn wrap(&self, method: &str, message: &Payload) -> Payload {
        Payload::encode(&self.with_call(method, message.into()))
    }

    pub(crate) fn with_call(&self, method: &str, message: Bytes) -> WithMetadata {
        let calling_job = self.calling_job().cloned();
        WithMetadata {
            entries: self.entries(),
            method: method.into(),
            message,
            is_own: self.is_own(),
            calling_job,
            must_not_create: self.must_not_create(),
            timeout_millis: 0,
        }
    }

    /// Decodes a [wrapped](Self::wrap) call.
    pub(crate) fn unwrap(wrapped: &Payload) -> Option<UnwrappedCall> {
        wrapped.decode().ok().map(WithMetadata::unwrapped)
    }
}

impl WithMetadata {
    pub(crate) fn unwrapped(self) -> UnwrappedCall {
        let Self { entries, method, message, is_own, calling_job, must_not_create, timeout_millis } = self;
        let contents = Contents { entries, is_own, must_not_create, calling_job, ..Contents::default() };
        let metadata = Values(Some(Arc::new(contents)));
        let timeout = (timeout_millis > 0).then(|| Duration::from_millis(timeout_millis.into()));
        UnwrappedCall { metadata, method, message, timeout }
    }
}

/// Wraps a call with its whole timeout, because a request has only the time that is left. It may already be wrapped.
/// Returns `None` if that wrapper is malformed, or the timeout exceeds `u32::MAX` milliseconds.
pub(crate) fn with_timeout(name: &str, data: &Payload, timeout: Duration) -> Option<Payload> {
    let is_wrapped = name == Reserved::WithMetadata.name();
    let call = if is_wrapped { data.decode().ok()? } else { Values::default().with_call(name, data.into()) };
    Some(Payload::encode(&WithMetadata { timeout_millis: timeout.as_millis().try_into().ok()?, ..call }))
}

pub(crate) fn size_of_entries(entries: &BTreeMap<String, String>) -> usize {
    entries.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// Shows only the names, because a value may be a credential.
impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.iter().flat_map(|values| values.entries.keys())).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_call_never_changes() {
        let mut values = Values::default();
        values.set(MetadataKey::new("t"), &String::from("acme"));
        let wrapped = values.wrap("pay", &Bytes::from("{}").into());
        assert_eq!(*wrapped, *b"\x0a\x09\x0a\x01t\x12\x04acme\x12\x03pay\x1a\x02{}");
    }

    #[test]
    fn timeout_joins_the_metadata_of_a_call() {
        let timeout = Duration::from_millis(100);
        let plain = with_timeout("pay", &Bytes::from("{}").into(), timeout).unwrap();
        assert_eq!(*plain, *b"\x12\x03pay\x1a\x02{}\x38\x64");

        let mut values = Values::default();
        values.set(MetadataKey::new("t"), &String::from("acme"));
        let wrapped = values.wrap("pay", &Bytes::from("{}").into());
        let call = Values::unwrap(&with_timeout(Reserved::WithMetadata.name(), &wrapped, timeout).unwrap()).unwrap();
        assert_eq!((call.method.as_str(), call.timeout), ("pay", Some(timeout)));
        assert_eq!(call.metadata.entries(), values.entries());
    }
}
