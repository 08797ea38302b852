//! Checks that a grain will read the typed name that its caller means.

use std::any::type_name;

use super::{Value, encode_checked, name_from_text, round_trip};

/// Why a name does not arrive unchanged. Each variant has a description, which quotes no data.
pub(crate) enum NameError {
    /// No grain can have this name.
    Invalid(String),
    /// The grain reads another value with the same text. Both name that grain, which may have stored data.
    Ambiguous(String),
}

/// Checks `text`, which [`name_to_text`](super::name_to_text) has returned for `name`.
pub(crate) fn check<N: Value>(name: &N, text: &str) -> Result<(), NameError> {
    if round_trip::is_lossless::<N>() {
        return Ok(());
    }
    let name_type = type_name::<N>();
    let Some(parsed) = name_from_text::<N>(text) else {
        let cause = encode_checked(name).err().unwrap_or_else(|| {
            format!("this `{name_type}` has another text after decoding: normalize it first, and use no hash set")
        });
        return Err(NameError::Invalid(format!("the name of the grain: {cause}")));
    };
    if round_trip::is_equal(name, &parsed) {
        return Ok(());
    }
    let cause = encode_checked(name).err().unwrap_or_else(|| "use a tagged enum".into());
    Err(NameError::Ambiguous(format!(
        "two values of `{name_type}` have the same text, so they name one grain, which reads its name as the other \
         value: {cause}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ambiguous_name_is_reported_with_its_cause() {
        let name = Some(f64::NAN);
        let result = check(&name, "null");
        assert!(matches!(result, Err(NameError::Ambiguous(problem)) if problem.contains("not finite")));
    }
}
