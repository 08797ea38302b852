use core::marker::PhantomData;

use prost::Name;

/// The wire name of a message: `package.Name`, with a further `.` before a nested type.
#[must_use]
pub const fn full_name<M: Name>() -> &'static str {
    FullName::<M>::TEXT
}

/// Concatenates the name at compile time, because [`Name::full_name`] allocates on each call.
struct FullName<M>(PhantomData<M>);

#[expect(clippy::indexing_slicing, reason = "checked by the compiler")]
impl<M: Name> FullName<M> {
    const LENGTH: usize = M::PACKAGE.len() + if M::PACKAGE.is_empty() { 0 } else { 1 } + M::NAME.len();

    const BYTES: &'static [u8; 256] = &{
        assert!(Self::LENGTH <= 256, "the full name of a message has more than 256 bytes");
        let package = M::PACKAGE.as_bytes();
        let name = M::NAME.as_bytes();
        let mut bytes = [b'.'; 256];
        let mut at = 0;
        while at < package.len() {
            bytes[at] = package[at];
            at += 1;
        }
        at = 0;
        while at < name.len() {
            bytes[Self::LENGTH - name.len() + at] = name[at];
            at += 1;
        }
        bytes
    };

    const TEXT: &'static str = match core::str::from_utf8(Self::BYTES.split_at(Self::LENGTH).0) {
        Ok(text) => text,
        Err(_) => unreachable!(),
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ActivationRequest;
    use alloc::string::String;

    #[derive(Clone, PartialEq, prost::Message)]
    struct Unpackaged {}

    impl Name for Unpackaged {
        const PACKAGE: &'static str = "";
        const NAME: &'static str = "Outer.Inner";
    }

    #[test]
    fn full_names_match_prost() {
        assert_eq!(full_name::<ActivationRequest>(), "cluster.ActivationRequest");
        assert_eq!(full_name::<Unpackaged>(), Unpackaged::full_name());
        assert_eq!(full_name::<String>(), String::full_name());
    }
}
