//! `#[grain]` on an `impl` block. The block stays as it was written; the macro adds a client and the dispatch.

mod block;
mod client;
mod contract;
mod host;
mod method;
mod options;
mod types;

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Error, ItemImpl};

use self::block::Block;

/// After an error, as much as possible is still generated, so that the error is the only one.
pub(crate) fn expand(options: TokenStream, mut item: ItemImpl) -> TokenStream {
    let mut errors = Vec::new();
    let block = Block::parse(options, &mut item, &mut errors);
    let generated = if cfg!(feature = "serde") {
        block.map(|block| {
            TokenStream::from_iter([client::expand(&block), host::expand(&block), contract::expand(&block)])
        })
    } else {
        let problem = "#[grain] on an `impl` block needs the feature `serde`: cargo add gristmill --features serde";
        errors = vec![Error::new(Span::call_site(), problem)];
        None
    };
    let errors = errors.iter().map(Error::to_compile_error);
    quote!(#item #(#errors)* #generated)
}
