//! `#[value]`: derives serde's traits, and `Plain` if nothing can make decoding differ from encoding.
//!
//! The attribute emits serde's derives itself, so neither implementation is written by hand.

mod attributes;
pub(crate) mod order;

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens as _, quote, quote_spanned};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned as _;
use syn::{Attribute, Data, DataEnum, DeriveInput, Error, Fields, Path, Result, Token, Type, parse_quote};

use self::attributes::{Names, Options};

/// Keeps the item after an error, so that its uses cause no further ones.
pub(crate) fn expand(arguments: &TokenStream, item: &TokenStream) -> TokenStream {
    let mut item = match parse(arguments, item) {
        Ok(item) => item,
        Err(error) => {
            let error = error.into_compile_error();
            return quote!(#error #item);
        }
    };
    order::add_derives(&mut item);
    let support = quote!(::gristmill::generated::structure);
    // The derives stay first: after the other attributes, they would change the JSON that released programs store.
    quote! {
        #[derive(#support::serde::Serialize, #support::serde::Deserialize, #support::Plain)]
        #[serde(crate = "::gristmill::generated::structure::serde")]
        #item
    }
}

fn parse(arguments: &TokenStream, item: &TokenStream) -> Result<DeriveInput> {
    let Ok(item @ DeriveInput { data: Data::Struct(_) | Data::Enum(_), .. }) = syn::parse2(item.clone()) else {
        return Err(Error::new(proc_macro2::Span::call_site(), "put #[gristmill::value] on a struct or an enum"));
    };
    if !arguments.is_empty() {
        return Err(Error::new_spanned(arguments, "#[gristmill::value] takes no options"));
    }
    let is_of_serde = |path: &Path| path.segments.last().is_some_and(|it| is_serde_trait(&it.ident));
    match item.attrs.iter().flat_map(derives).find(is_of_serde) {
        Some(derive) => Err(Error::new_spanned(derive, "#[gristmill::value] derives this trait: remove it here")),
        None => Ok(item),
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

/// The type of a field.
struct FieldType<'a> {
    of: &'a Type,
    /// It is left out if it is `None`.
    is_optional: bool,
}

/// Implements `Plain`. The compiler checks the types of the fields.
pub(crate) fn prove(item: DeriveInput) -> Result<TokenStream> {
    let DeriveInput { attrs, ident, mut generics, data, .. } = item;
    let options = Options::of(&attrs)?;
    // A variant with several fields is an array or an object within an object.
    let (levels, types) = match &data {
        Data::Struct(data) => (1_usize, types_of_fields(&data.fields, &options)?),
        Data::Enum(data) => (2, types_of_variants(data, &options)?),
        Data::Union(_) => return Err(Error::new_spanned(ident, "a union has no JSON")),
    };
    if let Some(field) = types.iter().find(|field| mentions(field.of.to_token_stream(), &ident)) {
        let problem = "a #[gristmill::value] cannot contain itself, because decoding limits the nesting: derive \
                       `Serialize` and `Deserialize` instead";
        return Err(Error::new_spanned(field.of, problem));
    }

    let support = quote!(::gristmill::generated::structure);
    let is_generic = !generics.params.is_empty();
    let mut depths = Vec::new();
    for FieldType { of, is_optional } in &types {
        let name = Ident::new(if *is_optional { "Optional" } else { "Plain" }, of.span());
        let bound = quote_spanned!(of.span()=> ::gristmill::generated::structure::#name);
        depths.push(quote_spanned!(of.span()=> <#of as #bound>::DEPTH));
        if is_generic {
            generics.make_where_clause().predicates.push(parse_quote!(#of: #bound));
        }
    }
    let (parameters, arguments, bounds) = generics.split_for_impl();
    // Reports a cycle through another type here, instead of at the first use.
    let evaluation = (!is_generic).then(|| quote!(let _ = <#ident as #support::Plain>::DEPTH;));
    // `Option::is_none` must not be the function of another type with that name.
    let option =
        types.iter().any(|it| it.is_optional).then(|| quote!(let _: Option<()> = ::core::option::Option::None;));
    Ok(quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #parameters #support::Plain for #ident #arguments #bounds {
            const DEPTH: usize = #levels + #support::deepest(&[#(#depths),*]);
        }
        #[allow(deprecated)]
        const _: () = { #evaluation #option };
    })
}

fn types_of_variants<'a>(data: &'a DataEnum, container: &Options) -> Result<Vec<FieldType<'a>>> {
    let mut names = Names::new(container.case);
    let mut types = Vec::new();
    for variant in &data.variants {
        let mut options = Options::of(&variant.attrs)?;
        names.add(&variant.ident, &options)?;
        options.case = options.case.max(container.case_of_fields);
        types.extend(types_of_fields(&variant.fields, &options)?);
    }
    Ok(types)
}

fn types_of_fields<'a>(fields: &'a Fields, container: &Options) -> Result<Vec<FieldType<'a>>> {
    let mut names = Names::new(container.case);
    let mut types = Vec::new();
    for field in fields {
        let options = Options::of(&field.attrs)?;
        if let Some(ident) = &field.ident {
            names.add(ident, &options)?;
        }
        if options.skips_none && !(field.ident.is_some() && options.is_none_if_missing(container)) {
            let problem = "a field with `skip_serializing_if` must have a name, and be `None` if it is missing: give \
                           it `#[serde(default)]` without a function";
            return Err(Error::new_spanned(&field.ty, problem));
        }
        types.push(FieldType { of: &field.ty, is_optional: options.skips_none });
    }
    Ok(types)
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
