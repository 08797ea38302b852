//! Binary data in JSON: [`Blob`].

use std::fmt;
use std::ops::Deref;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Binary data for arguments, results, states and messages. Cloning it does not copy the bytes.
///
/// Its JSON is a base64 string (RFC 4648, with padding), which is a third larger than the data. The JSON of a `Vec<u8>`
/// or a [`Bytes`] is an array of numbers, and up to four times as large as the data.
///
/// ```
/// use gristmill::calls::Blob;
///
/// let image = Blob::from(vec![255, 216, 255]);
/// assert_eq!(image.len(), 3);
/// assert_eq!(serde_json::to_string(&image).unwrap(), r#""/9j/""#);
/// ```
///
/// It also decodes such an array, so a stored `Vec<u8>` loads as a `Blob`. The reverse is not true: replacing one by
/// the other is not safe in a rolling upgrade.
#[doc(alias("bytes", "base64", "binary"))]
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Blob(Bytes);

impl Deref for Blob {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Blob {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<Vec<u8>> for Blob {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }
}

impl From<Bytes> for Blob {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl From<Blob> for Vec<u8> {
    fn from(blob: Blob) -> Self {
        blob.0.into()
    }
}

impl From<Blob> for Bytes {
    fn from(blob: Blob) -> Self {
        blob.0
    }
}

/// Shows only the length.
impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Blob({} bytes)", self.len())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&STANDARD.encode(self))
        } else {
            serializer.serialize_bytes(self)
        }
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(BlobVisitor)
        } else {
            deserializer.deserialize_byte_buf(BlobVisitor)
        }
    }
}

struct BlobVisitor;

impl<'de> Visitor<'de> for BlobVisitor {
    type Value = Blob;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a base64 string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Blob, E> {
        let bytes = STANDARD.decode(text).map_err(|_| E::custom("expected base64 with `+`, `/` and padding"))?;
        Ok(bytes.into())
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Blob, E> {
        Ok(bytes.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, numbers: A) -> Result<Blob, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(numbers)).map(Blob::from)
    }
}

#[cfg(feature = "contract")]
impl schemars::JsonSchema for Blob {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Blob".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        // Many generators of clients know only the `format` of OpenAPI 3.0. The contract check reads the comment.
        schemars::json_schema!({
            "type": "string",
            "contentEncoding": "base64",
            "format": "byte",
            "$comment": "gristmill::Blob",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_base64_and_the_json_of_a_vec() {
        let decode = |json| serde_json::from_str::<Blob>(json).ok().map(Vec::from);
        for json in [r#""+/8=""#, r#""+\/8=""#, "[251,255]"] {
            assert_eq!(decode(json), Some(vec![251, 255]), "{json}");
        }
        for json in [r#""-_8=""#, r#""+/8""#, "[256]", "7"] {
            assert_eq!(decode(json), None, "{json}");
        }
    }
}
