//! Attribute macros below `#[gristmill::value]`. Those without a warning are in `accepted.rs`.

use serde_with::{serde_as, skip_serializing_none as unknown};

#[gristmill::value]
#[serde_as]
#[derive(Clone)]
pub struct Converted {
    //^ changes `Converted` | move the macro above | remove the macro instead
    #[serde_as(as = "serde_with::DurationSeconds")]
    period: std::time::Duration,
}

#[gristmill::value]
#[derive(Clone)]
#[serde_with::skip_serializing_none]
pub enum Generic<T: Clone, const N: usize = 1> {
    //^ changes `Generic`
    Variant { note: Option<T> },
}

#[gristmill::value]
#[serde_with::apply(u8 => #[serde(default)])]
pub struct Applied(u8);
//^ changes `Applied`

#[gristmill::value]
#[cfg_attr(all(), derive(Clone), cfg_attr(all(), unknown))]
pub struct Conditional {
    //^ changes `Conditional`
    note: Option<u8>,
}

macro_rules! declare {
    ($(#[$attribute:meta])* $name:ident) => {
        #[gristmill::value]
        $(#[$attribute])*
        pub struct $name {
            note: Option<u8>,
        }
    };
}

declare!(#[unknown] Declared);
//^ changes `Declared`
