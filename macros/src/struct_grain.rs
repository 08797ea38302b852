//! `#[grain]` on an `impl` block. The macro adds a client and the dispatch. The block stays as it was written, except
//! for a mark on the [last step](last_step) of a job.

mod block;
mod client;
mod contract;
mod duplicates;
mod hook;
mod host;
mod last_step;
mod limit;
mod method;
mod options;
mod output;
mod parts;
mod rejected;
mod steps;
#[cfg(test)]
mod tests;
mod types;

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::{Error, Ident, ItemImpl};

use self::block::Block;
use self::types::text;

/// After an error, as much as possible is still generated, so that the error is the only one.
pub(crate) fn expand(options: TokenStream, mut item: ItemImpl, has_serde: bool) -> TokenStream {
    let mut errors = Vec::new();
    let generated = Block::parse(options, &mut item, &mut errors).map(|block| {
        if has_serde {
            last_step::mark_all(&block, &mut item);
            return TokenStream::from_iter([
                client::expand(&block),
                host::expand(&block),
                contract::expand(&block),
                duplicates::expand(&block, &item),
            ]);
        }
        let this = text(&block.this);
        let problem = format!("the grain `{this}` needs the feature `serde`: cargo add gristmill --features serde");
        rejected::client(&block.client, &Error::new_spanned(&block.this, problem))
    });
    let errors = errors.iter().map(Error::to_compile_error);
    // These lints advise signatures that a call cannot have, or that would turn a change into a read.
    quote! {
        #[allow(clippy::needless_pass_by_ref_mut, clippy::needless_pass_by_value)]
        #[allow(clippy::trivially_copy_pass_by_ref, clippy::unused_self)]
        #item
        #(#errors)*
        #generated
    }
}

/// Rejects the attribute on the definition of a state.
pub(crate) fn misplaced(name: &Ident, item: &impl ToTokens) -> TokenStream {
    let problem = format!("#[grain] belongs on the methods of `{name}`: move it to `impl {name} {{ … }}`");
    let client = rejected::client(&format_ident!("{name}Client"), &Error::new_spanned(name, problem));
    quote!(#item #client)
}
