//! Warns of an attribute macro below `#[value]`, whose changes come too late for serde's derives.
//!
//! A name does not show whether an attribute is a macro, or whether it concerns serde. So two derives compare what
//! serde reads before and after all other attributes. The first uses a constant whose name has a hash of its input, and
//! the last defines that constant for its own input. If the names differ, the use resolves to a deprecated constant of
//! a trait. A deprecation is the only warning that a macro can cause on stable Rust.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens as _, format_ident, quote, quote_spanned};
use syn::{Attribute, Data, DeriveInput, Fields, parse_quote};

/// A type with only these attributes needs no comparison.
const HARMLESS: [&str; 6] = ["allow", "derive", "doc", "non_exhaustive", "repr", "serde"];

/// Puts the two derives around the item's attributes, if any of them may be a macro.
pub(super) fn add_derives(item: &mut DeriveInput) {
    if item.attrs.iter().all(|attribute| HARMLESS.iter().any(|name| attribute.path().is_ident(name))) {
        return;
    }
    item.attrs.insert(0, parse_quote!(#[derive(::gristmill::generated::structure::BeforeMacros)]));
    item.attrs.push(parse_quote!(#[derive(::gristmill::generated::structure::AfterMacros)]));
}

pub(crate) fn before_macros(item: &DeriveInput) -> TokenStream {
    let ident = &item.ident;
    let note = format!(
        "serde ignores how an attribute macro below #[gristmill::value] changes `{ident}`. If this order was \
         never deployed, move the macro above #[gristmill::value]. If all values were stored with this order, remove \
         the macro instead. If some are older, see \"Other attribute macros\" in docs/guide/values.md"
    );
    let constant = constant(item);
    // The compiler reports no deprecation at the span of a derive.
    let used = Ident::new(&constant.to_string(), ident.span());
    let usage = quote_spanned!(ident.span()=> Self::#used);
    let check = inherent_impl(item, &quote!(const _ATTRIBUTE_ORDER: () = #usage;));
    quote! {
        const _: () = {
            trait _Ignored {
                #[deprecated(note = #note)]
                const #constant: () = ();
            }
            impl<T: ?::core::marker::Sized> _Ignored for T {}
            #check
        };
    }
}

/// A macro may copy this derive to another type, where it has no effect.
pub(crate) fn after_macros(item: &DeriveInput) -> TokenStream {
    let constant = constant(item);
    inherent_impl(item, &quote!(pub(crate) const #constant: () = ();))
}

fn inherent_impl(item: &DeriveInput, content: &TokenStream) -> TokenStream {
    // With this span, a deprecated type causes no warning here.
    let mut ident = item.ident.clone();
    ident.set_span(Span::call_site());
    let (parameters, arguments, bounds) = item.generics.split_for_impl();
    let allowed = item.attrs.iter().filter(|attribute| attribute.path().is_ident("allow"));
    quote!(#(#allowed)* impl #parameters #ident #arguments #bounds { #content })
}

/// Its name depends on serde's attributes, and on the names and the order of fields and variants.
fn constant(item: &DeriveInput) -> Ident {
    let mut input = serde_attributes(&item.attrs);
    match &item.data {
        Data::Struct(data) => input.extend(serde_input(&data.fields)),
        Data::Enum(data) => {
            for variant in &data.variants {
                input.extend(serde_attributes(&variant.attrs));
                variant.ident.to_tokens(&mut input);
                input.extend(serde_input(&variant.fields));
            }
        }
        Data::Union(_) => {}
    }
    let mut hasher = DefaultHasher::new();
    hash(input, &mut hasher);
    format_ident!("_ATTRIBUTES_{:X}", hasher.finish())
}

fn serde_input(fields: &Fields) -> TokenStream {
    let attributes = fields.iter().map(|field| serde_attributes(&field.attrs));
    let members = fields.members();
    quote!(fields #(#attributes #members)*)
}

fn serde_attributes(attributes: &[Attribute]) -> TokenStream {
    let of_serde = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    quote!(#(#of_serde)*)
}

/// Ignores spacing and delimiters, which can change when a macro parses and prints its input.
fn hash(tokens: TokenStream, hasher: &mut DefaultHasher) {
    for token in tokens {
        match token {
            TokenTree::Group(group) => hash(group.stream(), hasher),
            other => other.to_string().hash(hasher),
        }
    }
}
