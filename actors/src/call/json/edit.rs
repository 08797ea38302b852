//! Edits JSON in order to find out how a type decodes it, which serde does not reveal.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// No ordinary type reads this and [`PROBE_ARRAY`] as the same value.
pub(super) const PROBE_SCALAR: &str = "true";
pub(super) const PROBE_ARRAY: &str = r#"[{"":0}]"#;

/// Decodes JSON that no sender has written, on which a `Deserialize` may panic. A panic counts as `None`.
pub(crate) fn catch_panic<T>(decode: impl FnOnce() -> Option<T>) -> Option<T> {
    catch_unwind(AssertUnwindSafe(decode)).ok()?
}

/// Returns `json` with other texts in place of some of its slices, which must not overlap.
pub(super) fn replace_slices<'a, S: AsRef<str>>(
    json: &'a str,
    replacements: impl IntoIterator<Item = (&'a str, S)>,
) -> String {
    let mut replacements = Vec::from_iter(replacements);
    replacements.sort_by_key(|(old, _)| old.as_ptr());

    let mut edited = String::with_capacity(json.len());
    let mut copied = 0;
    for (old, new) in replacements {
        let start = offset(json, old);
        edited.push_str(json.get(copied..start).unwrap_or_default());
        edited.push_str(new.as_ref());
        copied = start + old.len();
    }
    edited + json.get(copied..).unwrap_or_default()
}

/// The position of a slice in the text of which it is a part.
pub(super) fn offset(whole: &str, slice: &str) -> usize {
    slice.as_ptr().addr() - whole.as_ptr().addr()
}
