//! The methods with `#[call(on_activate)]` and `#[call(on_deactivate)]`.

use std::fmt;

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, Ident, Result, Type};

use super::types::{arguments_of, text};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hook {
    Activate,
    Deactivate,
}

impl Hook {
    /// The constant of `GrainState` that describes the method.
    pub(super) fn constant(self) -> TokenStream {
        match self {
            Self::Activate => quote!(__ON_ACTIVATE),
            Self::Deactivate => quote!(__ON_DEACTIVATE),
        }
    }

    /// Checks the types that a caller would send and receive.
    pub(super) fn check<'a>(
        self,
        ident: &Ident,
        arguments: impl Iterator<Item = &'a Type>,
        value: &Type,
    ) -> Result<()> {
        for (index, of) in arguments.enumerate() {
            let problem = match self {
                Self::Activate => "`on_activate` has no caller, so it takes only the turn and the services",
                Self::Deactivate if index == 0 && arguments_of(of, "DeactivationReason").is_some() => continue,
                Self::Deactivate => "`on_deactivate` takes only the turn, the services and a `DeactivationReason`",
            };
            return Err(Error::new_spanned(of, problem));
        }
        if text(value) != "()" {
            let problem = format!("`{self}` has no caller, so it returns `()` or `Result<(), E>`");
            return Err(Error::new_spanned(ident, problem));
        }
        Ok(())
    }
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Activate => "on_activate",
            Self::Deactivate => "on_deactivate",
        })
    }
}
