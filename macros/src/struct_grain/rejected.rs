//! Placeholders for what cannot be generated, so that code which uses it causes no further errors.
//!
//! Each has its `compile_error!` as the length of an array type. The compiler reports nothing about such a type.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, FnArg, Ident, ImplItemFn, PathArguments, Type, parse_quote};

use super::method::{Parameter, Shape, typed_inputs};
use super::types::is_context;

/// A method with an error.
pub(super) struct Rejected {
    /// The placeholder among the methods of the client.
    pub(super) request: TokenStream,
    /// The type that it takes by reference.
    pub(super) services: Option<Type>,
}

impl Rejected {
    /// Also completes a `&Turn` or `&View` in the item with `<Self>`, which its body relies on.
    pub(super) fn new(item: &mut ImplItemFn, error: &Error, this: &Type) -> Self {
        let mut arguments = Vec::new();
        let mut services = None;
        for input in typed_inputs(&item.sig).filter(|input| !is_context(&input.ty)) {
            match Parameter::parse(input, Shape::Change, this) {
                Ok(Parameter::Services(of)) => services = Some(of),
                _ => arguments.push(quote!(_: impl ::core::marker::Sized)),
            }
        }
        for input in &mut item.sig.inputs {
            if let FnArg::Typed(input) = input
                && let Type::Reference(reference) = &mut *input.ty
                && let Type::Path(path) = &mut *reference.elem
                && let Some(last) = path.path.segments.last_mut()
                && (last.ident == "Turn" || last.ident == "View")
                && last.arguments.is_none()
            {
                last.arguments = PathArguments::AngleBracketed(parse_quote!(<Self>));
            }
        }
        let ident = &item.sig.ident;
        let error = error.to_compile_error();
        let conditions = item.attrs.iter().filter(|attribute| attribute.path().is_ident("cfg"));
        let request = quote!(#(#conditions)* pub fn #ident(&self #(, #arguments)*) -> [(); #error] { loop {} });
        Self { request, services }
    }
}

/// The placeholder for a whole client.
pub(super) fn client(name: &Ident, error: &Error) -> TokenStream {
    let error = error.to_compile_error();
    quote!(pub type #name = [(); #error];)
}
