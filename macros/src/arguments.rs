//! Parses the arguments of `#[grain(…)]`.

use syn::parse::{Parse, ParseStream};
use syn::{Error, Ident, LitStr, Result, Token};

const KIND_IS_A_STRING: &str = "the kind name must be a string literal, as in #[grain(\"account\")]";

#[derive(Default)]
pub(crate) struct Arguments {
    pub(crate) kind: Option<String>,
    pub(crate) client: Option<Ident>,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut arguments = Self::default();
        while !input.is_empty() {
            let mut key = Ident::new("kind", input.span());
            if input.peek2(Token![=]) {
                key = input.parse()?;
                input.parse::<Token![=]>()?;
            }
            if key == "kind" && arguments.kind.is_none() {
                let kind: LitStr = input.parse().map_err(|error| Error::new(error.span(), KIND_IS_A_STRING))?;
                arguments.kind = Some(kind.value());
            } else if key == "client" && arguments.client.is_none() {
                arguments.client = Some(input.parse()?);
            } else {
                return Err(Error::new(
                    key.span(),
                    "#[grain] takes `kind = \"name\"` and `client = Name`, each at most once",
                ));
            }
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        Ok(arguments)
    }
}
