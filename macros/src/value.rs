//! `#[value]`: derives serde's traits, and `Plain` if nothing can make decoding differ from encoding.
//!
//! The attribute emits serde's derives itself, so neither implementation is written by hand.

mod attributes;

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens as _, quote, quote_spanned};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned as _;
use syn::{Attribute, Data, DeriveInput, Error, Field, Fields, Path, Result, Token, parse_quote};

use self::attributes::{Case, Names, Options};

/// Keeps the item after an error, so that its uses cause no further ones.
pub(crate) fn expand(arguments: &TokenStream, item: &TokenStream) -> TokenStream {
    if let Err(error) = check_use(arguments, item) {
        let error = error.into_compile_error();
        return quote!(#error #item);
    }
    let support = quote!(::gristmill::generated::structure);
    quote! {
        #[derive(#support::serde::Serialize, #support::serde::Deserialize, #support::Plain)]
        #[serde(crate = "::gristmill::generated::structure::serde")]
        #item
    }
}

fn check_use(arguments: &TokenStream, item: &TokenStream) -> Result<()> {
    let Ok(DeriveInput { attrs, data: Data::Struct(_) | Data::Enum(_), .. }) = syn::parse2(item.clone()) else {
        return Err(Error::new(proc_macro2::Span::call_site(), "put #[gristmill::value] on a struct or an enum"));
    };
    if !arguments.is_empty() {
        return Err(Error::new_spanned(arguments, "#[gristmill::value] takes no options"));
    }
    let is_of_serde = |path: &Path| path.segments.last().is_some_and(|it| is_serde_trait(&it.ident));
    match attrs.iter().flat_map(derives).find(is_of_serde) {
        Some(derive) => Err(Error::new_spanned(derive, "#[gristmill::value] derives this trait: remove it here")),
        None => Ok(()),
    }
}

fn derives(attribute: &Attribute) -> Punctuated<Path, Token![,]> {
    if !attribute.path().is_ident("derive") {
        return Punctuated::new();
    }
    attribute.parse_args_with(Punctuated::parse_terminated).unwrap_or_default()
}

fn is_serde_trait(name: &Ident) -> bool {
    name == "Serialize" || name == "Deserialize"
}

/// Implements `Plain`. The compiler checks the types of the fields.
pub(crate) fn prove(item: DeriveInput) -> Result<TokenStream> {
    let DeriveInput { attrs, ident, mut generics, data, .. } = item;
    let options = Options::of(&attrs)?;
    let mut fields: Vec<&Field> = Vec::new();
    // A variant with several fields is an array or an object within an object.
    let levels: usize = match &data {
        Data::Struct(data) => {
            check_fields(&data.fields, options.case)?;
            fields.extend(&data.fields);
            1
        }
        Data::Enum(data) => {
            let mut names = Names::new(options.case);
            for variant in &data.variants {
                let own = Options::of(&variant.attrs)?;
                names.add(&variant.ident, &own)?;
                check_fields(&variant.fields, own.case.max(options.case_of_fields))?;
                fields.extend(&variant.fields);
            }
            2
        }
        Data::Union(_) => return Err(Error::new_spanned(ident, "a union has no JSON")),
    };
    if let Some(field) = fields.iter().find(|field| mentions(field.ty.to_token_stream(), &ident)) {
        let problem = "a #[gristmill::value] cannot contain itself, because decoding limits the nesting: derive \
                       `Serialize` and `Deserialize` instead";
        return Err(Error::new_spanned(&field.ty, problem));
    }

    let support = quote!(::gristmill::generated::structure);
    let depths = fields
        .iter()
        .map(|Field { ty, .. }| quote_spanned!(ty.span()=> <#ty as ::gristmill::generated::structure::Plain>::DEPTH));
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(parse_quote!(#support::Plain));
    }
    let (parameters, arguments, bounds) = generics.split_for_impl();
    // Reports a cycle through another type here, instead of at the first use.
    let evaluation = generics.params.is_empty().then(|| quote!(const _: usize = <#ident as #support::Plain>::DEPTH;));
    Ok(quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #parameters #support::Plain for #ident #arguments #bounds {
            const DEPTH: usize = #levels + #support::deepest(&[#(#depths),*]);
        }
        #[allow(deprecated)]
        const _: () = { #evaluation };
    })
}

fn check_fields(fields: &Fields, case: Case) -> Result<()> {
    let mut names = Names::new(case);
    for field in fields {
        let options = Options::of(&field.attrs)?;
        if let Some(ident) = &field.ident {
            names.add(ident, &options)?;
        }
    }
    Ok(())
}

/// Whether a type names `Self` or `name`, other than after a module's path.
fn mentions(of: TokenStream, name: &Ident) -> bool {
    let mut follows_path = false;
    of.into_iter().any(|token| {
        let is_mention = match &token {
            TokenTree::Group(group) => mentions(group.stream(), name),
            TokenTree::Ident(ident) => !follows_path && (ident == name || ident == "Self"),
            TokenTree::Punct(_) | TokenTree::Literal(_) => false,
        };
        follows_path = matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':');
        is_mention
    })
}
