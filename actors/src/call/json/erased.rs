//! Values without their types, so that the code that encodes and checks them is compiled once.

use std::any::{Any, TypeId, type_name};
use std::mem::discriminant;

use super::probe::{self, Expected, Segment};
use super::trace::Tracer;
use super::{Value, nulls};
use crate::call::blob::Blob;

/// Any [`Value`]. Each method is compiled for each type, so it only calls serde.
pub(crate) trait AnyValue: Any {
    fn value_type(&self) -> &'static ValueType;
    fn is_lossless(&self) -> bool;
    fn write_unchecked(&self, to: &mut Vec<u8>) -> serde_json::Result<()>;
    fn count_lossy_nulls(&self) -> usize;
    fn trace(&self, tracer: &mut Tracer) -> serde_json::Result<u64>;
    /// Whether `other` has the same type and, if that is an enum, the same variant.
    fn has_variant_of(&self, other: &dyn Any) -> bool;
}

/// The operations of a type that need no value of it.
pub(crate) struct ValueType {
    pub(crate) name: fn() -> &'static str,
    pub(super) expected: fn(&[Segment]) -> Expected,
    decode: fn(&[u8], Inspect<'_>) -> serde_json::Result<()>,
}

type Inspect<'a> = &'a mut dyn FnMut(&dyn AnyValue);

impl<T: Value> AnyValue for T {
    fn value_type(&self) -> &'static ValueType {
        ValueType::of::<T>()
    }

    fn is_lossless(&self) -> bool {
        is_lossless::<T>()
    }

    fn write_unchecked(&self, to: &mut Vec<u8>) -> serde_json::Result<()> {
        self.serialize(&mut serde_json::Serializer::new(to))
    }

    fn count_lossy_nulls(&self) -> usize {
        nulls::count(self)
    }

    fn trace(&self, tracer: &mut Tracer) -> serde_json::Result<u64> {
        self.serialize(tracer)
    }

    fn has_variant_of(&self, other: &dyn Any) -> bool {
        matches!(other.downcast_ref(), Some(other) if discriminant(self) == discriminant(other))
    }
}

impl ValueType {
    pub(crate) const fn of<T: Value>() -> &'static Self {
        &const { Self { name: type_name::<T>, expected: probe::expected::<T>, decode: decode::<T> } }
    }

    /// Decodes a value, and returns what `inspect` makes of it. The value is not moved to the heap.
    #[inline]
    pub(crate) fn decode<R: Default>(
        &self,
        json: &[u8],
        inspect: impl Fn(&dyn AnyValue) -> R,
    ) -> serde_json::Result<R> {
        let mut result = R::default();
        (self.decode)(json, &mut |value| result = inspect(value))?;
        Ok(result)
    }

    /// Returns the JSON of the value that `json` decodes to.
    pub(crate) fn reencode(&self, json: &[u8]) -> Option<Vec<u8>> {
        self.decode(json, |value| super::encode(value).ok()).ok()?
    }

    /// Returns the keys that a struct declares, including aliases. `None` for other types, and with `serde(flatten)`.
    pub(crate) fn fields(&self) -> Option<&'static [&'static str]> {
        if let Expected::Struct(fields) = (self.expected)(&[]) { Some(fields) } else { None }
    }
}

/// Whether a type is one of the common [plain](super::plain) ones without fields. Unlike the proof for all plain types,
/// this works in generic code. The optimizer evaluates it.
#[inline]
pub(crate) fn is_lossless<T: 'static>() -> bool {
    is_lossless_type(TypeId::of::<T>())
}

#[inline]
fn is_lossless_type(id: TypeId) -> bool {
    macro_rules! is_one_of {
        ($($type:ty),*) => { $(id == TypeId::of::<$type>())||* };
    }
    is_one_of!((), bool, u8, u16, u32, u64, usize, i8, i16, i32, i64, f32, f64, String, Vec<u8>, Blob)
}

fn decode<T: Value>(json: &[u8], inspect: Inspect<'_>) -> serde_json::Result<()> {
    inspect(&super::decode::<T>(json)?);
    Ok(())
}
