//! The arguments of an atomic call, and how its results and its refusal get their types.
//!
//! Each method of [`AtomicParts`] walks the requests in the order of the arguments. Only these walks are generic.

use std::error::Error;
use std::{fmt, vec};

use serde_json::value::RawValue;

use super::mapped::MappedRequest;
use super::request::{ReadRequest, Request};
use super::untyped::UntypedRequest;
use crate::call::call_error::{Never, Refusal};
use crate::call::json::{self, Value};
use crate::call::request_error::RequestError;
use crate::request::atomic::Part;

/// The argument of [`atomically`](crate::ClusterContext::atomically): the changes and reads of struct grains.
///
/// It is a [`Request`], a [`ReadRequest`] or a [`MappedRequest`], or a tuple of up to six, a `Vec`, an array or an
/// `Option` of such values. They may be nested. This trait is sealed.
///
/// A generic function that combines parts bounds their tuple, as in `where (A, B): AtomicParts`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a part of an atomic call",
    label = "pass changes and reads of struct grains, without `.await`, in a tuple of up to six or in a `Vec`",
    note = "a part can start a job, or call a trait grain, with `turn.send`"
)]
pub trait AtomicParts: Sized {
    /// The results, in the shape of the parts.
    type Output;
    /// The refusal of the parts that can refuse, or [`Never`].
    type Refusal: Refusal;

    /// Converts the refusal of these parts, like [`Request::map_refusal`].
    fn map_refusal<E: Refusal>(
        self,
        convert: impl FnOnce(Self::Refusal) -> E + Send + Sync + 'static,
    ) -> MappedParts<Self, E> {
        MappedParts { parts: self, convert: Box::new(convert) }
    }

    #[doc(hidden)]
    fn __collect(&self, parts: &mut Collected);

    #[doc(hidden)]
    fn __output(&self, results: &mut Results) -> Result<Self::Output, RequestError>;

    #[doc(hidden)]
    fn __refusal(self, refused: &mut Refused<'_>) -> Option<Self::Refusal>;
}

/// Parts whose refusal is converted to an `E`. [`AtomicParts::map_refusal`] returns it.
#[must_use = "parts do nothing unless they are passed to `atomically`"]
pub struct MappedParts<P: AtomicParts, E> {
    parts: P,
    convert: Box<dyn FnOnce(P::Refusal) -> E + Send + Sync>,
}

/// The type with which two parts refuse together.
#[diagnostic::on_unimplemented(
    message = "the parts of this atomic call refuse with different types: `{Self}` and `{Other}`",
    label = "convert them to one type with `.map_refusal(…)`"
)]
pub trait SharedRefusal<Other>: Sized {
    type Shared: Refusal;

    fn from_own(own: Self) -> Self::Shared;
    fn from_other(other: Other) -> Self::Shared;
}

/// The requests, or why they cannot be sent.
#[derive(Debug, Default)]
pub struct Collected(Vec<Result<Part, RequestError>>);

/// The JSON of the results that have not been decoded yet.
#[derive(Debug)]
pub struct Results(vec::IntoIter<Box<RawValue>>);

/// The JSON of a refusal.
#[derive(Debug)]
pub struct Refused<'a> {
    /// The number of requests that are left before the one that has refused. `None` after that one.
    ahead: Option<usize>,
    json: &'a str,
}

impl Collected {
    pub(crate) fn of(parts: &impl AtomicParts) -> Self {
        let mut collected = Self::default();
        parts.__collect(&mut collected);
        collected
    }

    pub(crate) fn into_parts(self) -> Result<Vec<Part>, RequestError> {
        self.0.into_iter().collect()
    }

    fn push(&mut self, request: &UntypedRequest) {
        self.0.push(request.to_part());
    }
}

impl Results {
    /// Sorts the results of the visits by the index of their argument. `None` if there are too few or too many.
    pub(crate) fn new(results: Vec<Box<RawValue>>, order: &[usize]) -> Option<Self> {
        if results.len() != order.len() {
            return None;
        }
        let mut indexed: Vec<_> = order.iter().zip(results).collect();
        indexed.sort_unstable_by_key(|(index, _)| **index);
        Some(Self(Vec::from_iter(indexed.into_iter().map(|(_, result)| result)).into_iter()))
    }

    fn next<T: Value>(&mut self, request: &UntypedRequest) -> Result<T, RequestError> {
        let result = self.0.next().unwrap_or_default();
        json::decode(result.get().as_bytes()).map_err(|error| request.unexpected_reply(error))
    }
}

impl<'a> Refused<'a> {
    /// `position` is that of the visit.
    pub(crate) fn new(position: usize, order: &[usize], json: &'a str) -> Self {
        Self { ahead: order.get(position).copied(), json }
    }

    /// Passes a request. Returns the JSON if that has refused.
    fn next(&mut self) -> Option<&'a str> {
        self.ahead = self.ahead?.checked_sub(1);
        self.ahead.is_none().then_some(self.json)
    }
}

macro_rules! requests {
    ($($request:ident),*) => {$(
        impl<T: Value, E: Refusal> AtomicParts for $request<T, E> {
            type Output = T;
            type Refusal = E;

            fn __collect(&self, parts: &mut Collected) {
                parts.push(self.untyped());
            }

            fn __output(&self, results: &mut Results) -> Result<T, RequestError> {
                results.next(self.untyped())
            }

            fn __refusal(self, refused: &mut Refused<'_>) -> Option<E> {
                E::decode(refused.next()?)
            }
        }
    )*};
}

requests!(Request, ReadRequest);

impl<T: Value, E: Refusal> AtomicParts for MappedRequest<T, E> {
    type Output = T;
    type Refusal = E;

    fn __collect(&self, parts: &mut Collected) {
        parts.push(&self.untyped);
    }

    fn __output(&self, results: &mut Results) -> Result<T, RequestError> {
        results.next(&self.untyped)
    }

    fn __refusal(mut self, refused: &mut Refused<'_>) -> Option<E> {
        self.decode_refusal(refused.next()?)
    }
}

impl<P: AtomicParts, E: Refusal> AtomicParts for MappedParts<P, E> {
    type Output = P::Output;
    type Refusal = E;

    fn __collect(&self, parts: &mut Collected) {
        self.parts.__collect(parts);
    }

    fn __output(&self, results: &mut Results) -> Result<P::Output, RequestError> {
        self.parts.__output(results)
    }

    fn __refusal(self, refused: &mut Refused<'_>) -> Option<E> {
        self.parts.__refusal(refused).map(self.convert)
    }
}

impl<P: AtomicParts, E> fmt::Debug for MappedParts<P, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MappedParts").finish_non_exhaustive()
    }
}

impl<P: AtomicParts> AtomicParts for Vec<P> {
    type Output = Vec<P::Output>;
    type Refusal = P::Refusal;

    fn __collect(&self, parts: &mut Collected) {
        for part in self {
            part.__collect(parts);
        }
    }

    fn __output(&self, results: &mut Results) -> Result<Self::Output, RequestError> {
        self.iter().map(|part| part.__output(results)).collect()
    }

    fn __refusal(self, refused: &mut Refused<'_>) -> Option<P::Refusal> {
        self.into_iter().find_map(|part| part.__refusal(refused))
    }
}

impl<P: AtomicParts, const N: usize> AtomicParts for [P; N] {
    type Output = [P::Output; N];
    type Refusal = P::Refusal;

    fn __collect(&self, parts: &mut Collected) {
        for part in self {
            part.__collect(parts);
        }
    }

    fn __output(&self, results: &mut Results) -> Result<Self::Output, RequestError> {
        let outputs: Vec<_> = self.iter().map(|part| part.__output(results)).collect::<Result<_, _>>()?;
        let Ok(outputs) = outputs.try_into() else { unreachable!("each element has one output") };
        Ok(outputs)
    }

    fn __refusal(self, refused: &mut Refused<'_>) -> Option<P::Refusal> {
        self.into_iter().find_map(|part| part.__refusal(refused))
    }
}

impl<P: AtomicParts> AtomicParts for Option<P> {
    type Output = Option<P::Output>;
    type Refusal = P::Refusal;

    fn __collect(&self, parts: &mut Collected) {
        if let Some(part) = self {
            part.__collect(parts);
        }
    }

    fn __output(&self, results: &mut Results) -> Result<Self::Output, RequestError> {
        self.as_ref().map(|part| part.__output(results)).transpose()
    }

    fn __refusal(self, refused: &mut Refused<'_>) -> Option<P::Refusal> {
        self?.__refusal(refused)
    }
}

impl<A: AtomicParts> AtomicParts for (A,) {
    type Output = (A::Output,);
    type Refusal = A::Refusal;

    fn __collect(&self, parts: &mut Collected) {
        self.0.__collect(parts);
    }

    fn __output(&self, results: &mut Results) -> Result<Self::Output, RequestError> {
        Ok((self.0.__output(results)?,))
    }

    fn __refusal(self, refused: &mut Refused<'_>) -> Option<A::Refusal> {
        self.0.__refusal(refused)
    }
}

/// A tuple refuses with the type that its first element shares with the tuple of the others.
macro_rules! tuple {
    ($($other:ident $index:tt),*) => {
        impl<A: AtomicParts, $($other: AtomicParts),*> AtomicParts for (A, $($other),*)
        where
            ($($other,)*): AtomicParts,
            A::Refusal: SharedRefusal<<($($other,)*) as AtomicParts>::Refusal>,
        {
            type Output = (A::Output, $($other::Output),*);
            type Refusal = <A::Refusal as SharedRefusal<<($($other,)*) as AtomicParts>::Refusal>>::Shared;

            fn __collect(&self, parts: &mut Collected) {
                self.0.__collect(parts);
                $(self.$index.__collect(parts);)*
            }

            fn __output(&self, results: &mut Results) -> Result<Self::Output, RequestError> {
                Ok((self.0.__output(results)?, $(self.$index.__output(results)?),*))
            }

            fn __refusal(self, refused: &mut Refused<'_>) -> Option<Self::Refusal> {
                match self.0.__refusal(refused) {
                    Some(own) => Some(SharedRefusal::from_own(own)),
                    None => ($(self.$index,)*).__refusal(refused).map(<A::Refusal>::from_other),
                }
            }
        }
    };
}

tuple!(B 1);
tuple!(B 1, C 2);
tuple!(B 1, C 2, D 3);
tuple!(B 1, C 2, D 3, E 4);
tuple!(B 1, C 2, D 3, E 4, F 5);

#[diagnostic::do_not_recommend]
impl<E: Refusal> SharedRefusal<E> for E {
    type Shared = E;

    fn from_own(own: E) -> E {
        own
    }

    fn from_other(other: E) -> E {
        other
    }
}

#[diagnostic::do_not_recommend]
impl<E: Error + Value> SharedRefusal<Never> for E {
    type Shared = E;

    fn from_own(own: E) -> E {
        own
    }

    fn from_other(other: Never) -> E {
        match other {}
    }
}

#[diagnostic::do_not_recommend]
impl<E: Error + Value> SharedRefusal<E> for Never {
    type Shared = E;

    fn from_own(own: Self) -> E {
        match own {}
    }

    fn from_other(other: E) -> E {
        other
    }
}
