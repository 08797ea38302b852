//! Describes a grain for the contract check.

use proc_macro2::TokenStream;

use super::block::Block;

pub(super) fn expand(block: &Block) -> TokenStream {
    let _ = (block.options.contract, &block.collections);
    TokenStream::new()
}
