//! Records what a value serializes, which is more than its JSON shows: the types of numbers, the names of structs, and
//! the fields that are left out.
//!
//! Each change of a state is hashed twice. `inline(always)` lets the compiler hash the names. In an unoptimized
//! build, it would only repeat the code for each field.

use std::borrow::Cow;
use std::hash::{BuildHasher as _, Hash};

use rustc_hash::FxBuildHasher;
use serde::Serialize;
use serde::ser::{self, Serializer};
use serde_json::Error;

use crate::call::json::name_to_text;

type Name = &'static str;

/// A part of a value.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) kind: Kind,
    /// See [`hash`].
    pub(super) hash: u64,
    /// Its key, if its parent is a struct or a map.
    pub(super) key: Cow<'static, str>,
    /// The hash of its key, if its parent is a map.
    pub(super) key_hash: u64,
    pub(super) children: Vec<Node>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    /// A field that `skip_serializing_if` has left out.
    #[default]
    Omitted,
    Text,
    /// Any other value without parts, with the name of its type.
    Scalar(Name),
    Option,
    Newtype(Name),
    Sequence,
    Tuple(Name),
    Map,
    Struct(Name),
    /// A variant of an externally tagged enum. Its content, if any, is its only child.
    Variant {
        of: Name,
        index: u32,
        name: Name,
    },
}

/// Hashes a value. The order of a sequence does not count, because it may be a hash set. Floats are rounded to `f32`,
/// because a conversion in both directions, such as between degrees and radians, may change their last bits.
#[inline]
pub(crate) fn hash(value: &impl Serialize) -> u64 {
    Tracer::hash(|tracer| value.serialize(tracer))
}

/// Returns the hash of what it serializes. To build a tree, it has a stack of the nodes that have no parent yet.
pub(crate) struct Tracer(Option<Vec<Node>>);

pub(crate) struct Compound<'a> {
    tracer: &'a mut Tracer,
    kind: Kind,
    /// The variant whose content this is.
    variant: Option<Kind>,
    length: usize,
    sum: u64,
    /// The hash of the key whose value follows.
    key_hash: u64,
    /// Its text, for a tree.
    key: String,
}

/// Combines two hashes. The results are added up, so it must not be linear, or changes could cancel out.
#[inline]
const fn mix(one: u64, other: u64) -> u64 {
    let product = (one ^ 0x243f_6a88_85a3_08d3) as u128 * (other ^ 0x9e37_79b9_7f4a_7c15) as u128;
    product as u64 ^ (product >> 64) as u64
}

/// Hashes the name of a type or a field. The compiler can evaluate this for a literal.
#[inline]
fn hash_name(name: Name) -> u64 {
    name.bytes().fold(0, |hash: u64, byte| hash.rotate_left(7) ^ u64::from(byte))
}

impl Kind {
    /// A struct with a flattened field, whose name serde does not pass on.
    pub(super) const FLATTENED: Self = Self::Struct("");

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn hash(self) -> u64 {
        match self {
            Self::Omitted => 0,
            Self::Text => 1,
            Self::Option => 2,
            Self::Sequence => 3,
            Self::Map => 4,
            Self::Scalar(name) => mix(5, hash_name(name)),
            Self::Newtype(name) => mix(6, hash_name(name)),
            Self::Tuple(name) => mix(7, hash_name(name)),
            Self::Struct(name) => mix(8, hash_name(name)),
            Self::Variant { of, index, name } => mix(mix(index.into(), hash_name(of)), hash_name(name)),
        }
    }
}

impl Tracer {
    /// Returns the [`hash`] of what `serialize` serializes.
    #[inline]
    pub(super) fn hash(serialize: impl FnOnce(&mut Self) -> Result<u64, Error>) -> u64 {
        serialize(&mut Self(None)).unwrap_or_default()
    }

    pub(super) fn tree(serialize: impl FnOnce(&mut Self) -> Result<u64, Error>) -> Node {
        let mut tracer = Self(Some(Vec::new()));
        serialize(&mut tracer).ok().and_then(|_| tracer.0?.pop()).unwrap_or_default()
    }

    /// Ends a node, whose children are the last ones on the stack.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn end(&mut self, kind: Kind, content: impl Hash, children: usize) -> u64 {
        let hash = mix(kind.hash(), FxBuildHasher.hash_one(content));
        if let Some(stack) = &mut self.0 {
            push(stack, kind, hash, children);
        }
        hash
    }

    #[inline]
    fn begin(&mut self, kind: Kind, variant: Option<Kind>) -> Compound<'_> {
        Compound { tracer: self, kind, variant, length: 0, sum: 0, key_hash: 0, key: String::new() }
    }

    #[inline]
    fn wrap<T: Serialize + ?Sized>(&mut self, kind: Kind, value: &T) -> Result<u64, Error> {
        let content = value.serialize(&mut *self)?;
        Ok(self.end(kind, content, 1))
    }

    #[inline]
    fn last(&mut self) -> Option<&mut Node> {
        self.0.as_mut()?.last_mut()
    }
}

#[cold]
fn push(stack: &mut Vec<Node>, kind: Kind, hash: u64, children: usize) {
    let children = stack.drain(stack.len().saturating_sub(children)..).collect();
    stack.push(Node { kind, hash, children, ..Node::default() });
}

impl Compound<'_> {
    #[inline]
    fn add(&mut self, hash: u64) {
        self.length += 1;
        self.sum = self.sum.wrapping_add(hash);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn add_field(&mut self, key: Name, hash: u64) {
        self.add(mix(hash_name(key), hash));
        if let Some(node) = self.tracer.last() {
            node.key = key.into();
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn finish(self) -> u64 {
        let hash = self.tracer.end(self.kind, self.sum, self.length);
        self.variant.map_or(hash, |variant| self.tracer.end(variant, hash, 1))
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty),)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<u64, Error> {
            Ok(self.end(Kind::Scalar(stringify!($type)), value, 0))
        }
    )*};
}

impl<'a> Serializer for &'a mut Tracer {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Compound<'a>;
    type SerializeTuple = Compound<'a>;
    type SerializeTupleStruct = Compound<'a>;
    type SerializeTupleVariant = Compound<'a>;
    type SerializeMap = Compound<'a>;
    type SerializeStruct = Compound<'a>;
    type SerializeStructVariant = Compound<'a>;

    scalars! {
        serialize_bool(bool),
        serialize_char(char),
        serialize_bytes(&[u8]),
        serialize_i8(i8),
        serialize_i16(i16),
        serialize_i32(i32),
        serialize_i64(i64),
        serialize_i128(i128),
        serialize_u8(u8),
        serialize_u16(u16),
        serialize_u32(u32),
        serialize_u64(u64),
        serialize_u128(u128),
    }

    #[inline]
    fn serialize_f32(self, number: f32) -> Result<u64, Error> {
        Ok(self.end(Kind::Scalar("f32"), number.to_bits(), 0))
    }

    #[inline]
    fn serialize_f64(self, number: f64) -> Result<u64, Error> {
        Ok(self.end(Kind::Scalar("f64"), (number as f32).to_bits(), 0))
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Result<u64, Error> {
        Ok(self.end(Kind::Text, text, 0))
    }

    #[inline]
    fn serialize_none(self) -> Result<u64, Error> {
        Ok(self.end(Kind::Option, (), 0))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        self.wrap(Kind::Option, value)
    }

    #[inline]
    fn serialize_unit(self) -> Result<u64, Error> {
        self.serialize_unit_struct("()")
    }

    #[inline]
    fn serialize_unit_struct(self, name: Name) -> Result<u64, Error> {
        Ok(self.end(Kind::Scalar(name), (), 0))
    }

    #[inline]
    fn serialize_unit_variant(self, of: Name, index: u32, name: Name) -> Result<u64, Error> {
        Ok(self.end(Kind::Variant { of, index, name }, (), 0))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<u64, Error> {
        self.wrap(Kind::Newtype(name), value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        of: Name,
        index: u32,
        name: Name,
        value: &T,
    ) -> Result<u64, Error> {
        self.wrap(Kind::Variant { of, index, name }, value)
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Result<Compound<'a>, Error> {
        Ok(self.begin(Kind::Sequence, None))
    }

    #[inline]
    fn serialize_tuple(self, length: usize) -> Result<Compound<'a>, Error> {
        self.serialize_tuple_struct("", length)
    }

    #[inline]
    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Compound<'a>, Error> {
        Ok(self.begin(Kind::Tuple(name), None))
    }

    #[inline]
    fn serialize_tuple_variant(self, of: Name, index: u32, name: Name, _: usize) -> Result<Compound<'a>, Error> {
        Ok(self.begin(Kind::Tuple(name), Some(Kind::Variant { of, index, name })))
    }

    /// serde writes a struct with a flattened field as a map of unknown length.
    #[inline]
    fn serialize_map(self, length: Option<usize>) -> Result<Compound<'a>, Error> {
        Ok(self.begin(if length.is_some() { Kind::Map } else { Kind::FLATTENED }, None))
    }

    #[inline]
    fn serialize_struct(self, name: Name, _: usize) -> Result<Compound<'a>, Error> {
        Ok(self.begin(Kind::Struct(name), None))
    }

    #[inline]
    fn serialize_struct_variant(self, of: Name, index: u32, name: Name, _: usize) -> Result<Compound<'a>, Error> {
        Ok(self.begin(Kind::Struct(name), Some(Kind::Variant { of, index, name })))
    }
}

macro_rules! lists {
    ($($trait:ident::$method:ident,)*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = u64;
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                let hash = value.serialize(&mut *self.tracer)?;
                self.add(if matches!(self.kind, Kind::Sequence) { hash } else { mix(self.length as u64, hash) });
                Ok(())
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn end(self) -> Result<u64, Error> {
                Ok(self.finish())
            }
        }
    )*};
}

lists! {
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field,
}

macro_rules! structs {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = u64;
            type Error = Error;

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, key: Name, value: &T) -> Result<(), Error> {
                let hash = value.serialize(&mut *self.tracer)?;
                self.add_field(key, hash);
                Ok(())
            }

            #[inline]
            fn skip_field(&mut self, key: Name) -> Result<(), Error> {
                let hash = self.tracer.end(Kind::Omitted, (), 0);
                self.add_field(key, hash);
                Ok(())
            }

            #[cfg_attr(not(debug_assertions), inline(always))]
            fn end(self) -> Result<u64, Error> {
                Ok(self.finish())
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Compound<'_> {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key_hash = hash(&key);
        if self.tracer.0.is_some() {
            self.key = name_to_text(&key);
        }
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let hash = value.serialize(&mut *self.tracer)?;
        self.add(mix(self.key_hash, hash));
        if let Some(node) = self.tracer.last() {
            node.key = std::mem::take(&mut self.key).into();
            node.key_hash = self.key_hash;
        }
        Ok(())
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn end(self) -> Result<u64, Error> {
        Ok(self.finish())
    }
}
