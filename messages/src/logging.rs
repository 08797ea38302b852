//! The event macros of `tracing`, with control characters escaped. Not part of the public API.
//!
//! Names and error texts come from users and peers. A subscriber such as `tracing_subscriber::fmt` escapes a string
//! field, but writes the message and the fields recorded with `%` or `?` as they are, so a line break in them forges a
//! log line. These macros take fields and then a message, like those of `tracing`, and wrap each of these in
//! [`Escaped`]. The calling crate must depend on `tracing`.

use core::fmt::{self, Debug, Display, Formatter, Write};

pub use crate::{__debug as debug, __error as error, __info as info, __trace as trace, __warn as warn};

/// Formats a value with its control characters, line separators and bidirectional controls escaped as in Rust source.
/// All other text is unchanged.
pub struct Escaped<T>(pub T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(Escaping(f), "{}", self.0)
    }
}

impl<T: Debug> Debug for Escaped<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(Escaping(f), "{:?}", self.0)
    }
}

struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            if needs_escape(character) {
                write!(self.0, "{}", character.escape_default())?;
            } else {
                self.0.write_char(character)?;
            }
        }
        Ok(())
    }
}

/// The Unicode categories Cc, Zl and Zp, and the property `Bidi_Control`.
fn needs_escape(it: char) -> bool {
    it.is_control()
        || matches!(it, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Moves one field at a time into the brackets, until only the message is left.
#[doc(hidden)]
#[macro_export]
macro_rules! __log {
    ($level:ident [$($done:tt)*] $message:literal $($arguments:tt)*) => {
        ::tracing::$level!($($done)* "{}", $crate::logging::Escaped(::core::format_args!($message $($arguments)*)))
    };
    ($level:ident [$($done:tt)*] $name:ident = %$value:expr, $($rest:tt)+) => {
        $crate::__log!($level [$($done)* $name = %$crate::logging::Escaped(&$value),] $($rest)+)
    };
    ($level:ident [$($done:tt)*] $name:ident = ?$value:expr, $($rest:tt)+) => {
        $crate::__log!($level [$($done)* $name = ?$crate::logging::Escaped(&$value),] $($rest)+)
    };
    // A subscriber writes a field with this name like the message, even if it is a string.
    ($level:ident [$($done:tt)*] message = $value:expr, $($rest:tt)+) => {
        $crate::__log!($level [$($done)*] message = %$value, $($rest)+)
    };
    ($level:ident [$($done:tt)*] $name:ident = $value:expr, $($rest:tt)+) => {
        $crate::__log!($level [$($done)* $name = $value,] $($rest)+)
    };
    ($level:ident [$($done:tt)*] $name:ident, $($rest:tt)+) => {
        $crate::__log!($level [$($done)*] $name = $name, $($rest)+)
    };
    ($level:ident [$($done:tt)*] $sigil:tt $name:ident, $($rest:tt)+) => {
        $crate::__log!($level [$($done)*] $name = $sigil $name, $($rest)+)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __trace {
    ($($event:tt)+) => { $crate::__log!(trace [] $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __debug {
    ($($event:tt)+) => { $crate::__log!(debug [] $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __info {
    ($($event:tt)+) => { $crate::__log!(info [] $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __warn {
    ($($event:tt)+) => { $crate::__log!(warn [] $($event)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __error {
    ($($event:tt)+) => { $crate::__log!(error [] $($event)+) };
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        let ordinary = "C:\\data \"Zoë\" e\u{301} 口座 👩\u{200d}💻 שלום";
        assert_eq!(Escaped(ordinary).to_string(), ordinary);
        let controls = Escaped("\n\r\t\0\u{1b}\u{7f}\u{9b}\u{2028}\u{202e}\u{2066}").to_string();
        assert_eq!(controls, r"\n\r\t\u{0}\u{1b}\u{7f}\u{9b}\u{2028}\u{202e}\u{2066}");
    }
}
