//! Proves at compile time that a type's JSON decodes unchanged, so that it needs no [round trip](super::round_trip).
//!
//! The proof is an induction over the type. `#[gristmill::value]` supplies the step for a user's struct or enum. It
//! does not cover the values that JSON writes as `null`, for which each value is still [checked](super::nulls).
//!
//! The round trip is skipped for a state, a result or a stream item of a plain type, and for a call whose arguments are
//! all plain. Rows, topic messages, results of steps, names and refusals do not use the proof. Neither does a state
//! with `reads_prost`, or with fields that another version has stored.
#![allow(clippy::disallowed_types, reason = "it names the types of users, and has no values of them")]

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::MAX_DEPTH;
use crate::call::blob::Blob;

/// Leaves room for the object of a call's arguments, and for the envelopes of gateways.
const MAX_PLAIN_DEPTH: usize = MAX_DEPTH - 28;

/// A type whose `Deserialize` undoes its `Serialize`, for each value that has JSON.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a field of a `#[gristmill::value]`",
    label = "not known to decode unchanged",
    note = "if it is your own type, replace its derives of `Serialize` and `Deserialize` by `#[gristmill::value]`",
    note = "otherwise derive them on the outer type instead; \"Skipping the check\" in docs/guide/values.md lists the \
            supported types"
)]
pub trait Plain {
    /// The most arrays and objects that its JSON nests. This constant would be cyclic for a recursive type, which
    /// can exceed the recursion limit of decoding.
    const DEPTH: usize;
}

/// The type of a field that is left out if it is `None`.
#[diagnostic::on_unimplemented(message = "only an `Option` can have `skip_serializing_if = \"Option::is_none\"`")]
pub trait Optional {
    /// See [`Plain::DEPTH`].
    const DEPTH: usize;
}

impl<T: Plain> Optional for Option<T> {
    const DEPTH: usize = T::DEPTH;
}

/// Tells generated code whether a concrete type needs no check. `Proof::<T>::IS_PLAIN` resolves to the inherent
/// constant if `T` is [`Plain`], and otherwise to [`NoProof::IS_PLAIN`].
#[derive(Debug)]
pub struct Proof<T>(PhantomData<T>);

impl<T: Plain> Proof<T> {
    /// Each value decodes unchanged.
    pub const IS_PLAIN: bool = T::DEPTH <= MAX_PLAIN_DEPTH;
}

/// See [`Proof`].
pub trait NoProof {
    /// Each value has to be checked.
    const IS_PLAIN: bool = false;
}

impl<T> NoProof for Proof<T> {}

/// The greatest of these depths, or 0.
#[must_use]
pub const fn deepest(mut depths: &[usize]) -> usize {
    let mut deepest = 0;
    while let [depth, rest @ ..] = depths {
        if *depth > deepest {
            deepest = *depth;
        }
        depths = rest;
    }
    deepest
}

/// Implements [`Plain`] for types that nest their parameters within this many levels.
macro_rules! containers {
    ($levels:literal: $($type:ty where $($parameter:ident),*;)*) => {$(
        impl<$($parameter: Plain),*> Plain for $type {
            const DEPTH: usize = $levels + deepest(&[$($parameter::DEPTH),*]);
        }
    )*};
}

macro_rules! leaves {
    ($depth:literal: $($type:ty),*) => {$(
        impl Plain for $type {
            const DEPTH: usize = $depth;
        }
    )*};
}

macro_rules! integers {
    ($($type:ty),*) => { leaves!(0: $($type, NonZero<$type>),*); };
}

integers!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);
leaves!(0: (), bool, char, f32, f64, str, String, Blob, PathBuf, IpAddr);
leaves!(1: Duration, SystemTime);
#[cfg(feature = "chrono")]
leaves!(0: chrono::DateTime<chrono::Utc>, chrono::NaiveDate);
#[cfg(feature = "jiff")]
leaves!(0: jiff::Timestamp, jiff::civil::Date);
#[cfg(feature = "uuid")]
leaves!(0: uuid::Uuid);

containers! { 0:
    Option<T> where T;
}

// serde_json refuses to write a map whose keys it could not read.
containers! { 1:
    Result<T, E> where T, E;
    [T] where T;
    Vec<T> where T;
    VecDeque<T> where T;
    BTreeSet<T> where T;
    BTreeMap<K, V> where K, V;
    (A,) where A;
    (A, B) where A, B;
    (A, B, C) where A, B, C;
    (A, B, C, D) where A, B, C, D;
}

impl<T: ?Sized> Plain for PhantomData<T> {
    const DEPTH: usize = 0;
}

impl<T: Plain + ?Sized> Plain for Box<T> {
    const DEPTH: usize = T::DEPTH;
}

impl<T: Plain + ?Sized> Plain for Arc<T> {
    const DEPTH: usize = T::DEPTH;
}

impl<T: Plain, const N: usize> Plain for [T; N] {
    const DEPTH: usize = <[T]>::DEPTH;
}

impl<T: Plain, S> Plain for HashSet<T, S> {
    const DEPTH: usize = BTreeSet::<T>::DEPTH;
}

impl<K: Plain, V: Plain, S> Plain for HashMap<K, V, S> {
    const DEPTH: usize = BTreeMap::<K, V>::DEPTH;
}
