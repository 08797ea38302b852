//! Warns of a name that two items of a block have. An error would break programs of released versions.
//!
//! The macro cannot evaluate `cfg`, so a warning has that of both items.

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote, quote_spanned};
use syn::{Expr, Ident, ImplItem, ImplItemConst, ItemImpl};

use super::block::{Block, Constant};
use super::method::Method;
use super::types::arguments_of;

/// The types of named constants, and what two with one name share. The configuration of a member rejects such indexes.
const SHARED: [(&str, &str); 3] = [("Collection", "rows"), ("Topic", "subscribers"), ("MetadataKey", "value")];

pub(super) fn expand(block: &Block, item: &ItemImpl) -> TokenStream {
    let warnings = pairs(&item.items).filter_map(|pair| match pair {
        (ImplItem::Const(first), ImplItem::Const(second)) => constants(first, second),
        _ => None,
    });
    pairs(&block.methods).filter_map(|(first, second)| methods(first, second)).chain(warnings).collect()
}

fn pairs<T>(items: &[T]) -> impl Iterator<Item = (&T, &T)> {
    items.iter().enumerate().flat_map(move |(index, second)| items.iter().take(index).map(move |first| (first, second)))
}

/// The block has already rejected a second method without `cfg`.
fn methods(first: &Method, second: &Method) -> Option<TokenStream> {
    let is_same = first.name == second.name && first.is_prost == second.is_prost;
    if !is_same || first.ident == second.ident || first.hook.or(second.hook).is_some() {
        return None;
    }
    let conditions = first.conditions.iter().chain(&second.conditions);
    let note = format!(
        "two methods have the name `{}`, so the calls of `{}` reach `{}`: give each its own name",
        second.name, second.ident, first.ident
    );
    let warning = warning(&second.ident, &note);
    Some(quote!(#(#conditions)* #warning))
}

/// A correct program may read the same data as two types, so the warning can be allowed.
fn constants(first: &ImplItemConst, second: &ImplItemConst) -> Option<TokenStream> {
    let (_, shared) =
        SHARED.iter().find(|(of, _)| [first, second].iter().all(|it| arguments_of(&it.ty, of).is_some()))?;
    if name(&first.expr)? != name(&second.expr)? {
        return None;
    }
    let conditions = [first, second].into_iter().flat_map(|item| Constant::new(item).conditions);
    let first = &first.ident;
    let ident = &second.ident;
    let note = format!(
        "`{first}` and `{ident}` have the same name, so they share their {shared}: give each its own name, or put \
         `#[allow(deprecated)]` on `{ident}` if that is intended"
    );
    let allowed = second.attrs.iter().filter(|attribute| attribute.path().is_ident("allow"));
    let warning = warning(ident, &note);
    Some(quote!(#(#conditions)* #(#allowed)* #warning))
}

/// A deprecation is the only warning that a macro can cause on stable Rust.
fn warning(at: &Ident, note: &str) -> TokenStream {
    let usage = quote_spanned!(at.span()=> duplicate_name());
    quote! {
        const _: () = {
            #[deprecated(note = #note)]
            const fn duplicate_name() {}
            #usage;
        };
    }
}

/// The argument of the constructor in an expression such as `Collection::new("log").reads_prost::<Entry>()`.
fn name(expression: &Expr) -> Option<String> {
    match expression {
        Expr::MethodCall(call) => name(&call.receiver),
        Expr::Group(group) => name(&group.expr),
        Expr::Call(call) if call.args.len() == 1 => Some(call.args.first()?.to_token_stream().to_string()),
        _ => None,
    }
}
