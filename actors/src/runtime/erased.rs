//! Restores the type of a value that non-generic code has passed on as `dyn Any`.
//!
//! The same kind both erases and restores such a value, so a mismatch is a bug in this crate.

use std::any::Any;

#[cfg(feature = "serde")]
#[inline]
pub(crate) fn downcast<T: Any>(value: &dyn Any) -> &T {
    let Some(value) = value.downcast_ref() else { wrong_type() };
    value
}

#[inline]
pub(crate) fn downcast_mut<T: Any>(value: &mut dyn Any) -> &mut T {
    let Some(value) = value.downcast_mut() else { wrong_type() };
    value
}

#[cold]
pub(crate) fn wrong_type() -> ! {
    unreachable!("a type-erased value has reached the code of another type")
}
