//! Generates the client.
//!
//! Its inherent methods are `new` and the user's, permanently: any other could collide with a method of a later
//! program. Options belong to the request.

use proc_macro2::TokenStream;
use quote::quote;

use super::block::Block;
use super::method::{Argument, Method, Shape};
use super::types::text;

pub(super) fn expand(block: &Block) -> TokenStream {
    let Block { this, kind, client, methods, rejected, .. } = block;
    let support = quote!(::gristmill::generated::structure);
    let constructor = constructor(block);
    let docs = format!("A client for a grain of the kind `{kind}`, whose state is `{}`. Cloning is cheap.", text(this));
    let requests = methods.iter().filter(|method| method.is_on_client()).map(|method| request(method, block));
    let rejected = rejected.iter().map(|method| &method.request);
    // An `impl` block has no visibility, and the client must be at least as visible as the state.
    quote! {
        #[doc = #docs]
        #[derive(::core::fmt::Debug, ::core::clone::Clone)]
        #[allow(unreachable_pub)]
        pub struct #client(#support::Address);

        #[allow(dead_code, deprecated, non_snake_case, private_bounds, private_interfaces, unreachable_pub)]
        #[allow(clippy::all, clippy::pedantic)]
        impl #client {
            #constructor

            #(#requests)*
            #(#rejected)*
        }

        impl ::gristmill::GrainClient for #client {
            const KIND: &'static str = #kind;

            fn from_grain(grain: ::gristmill::GrainRef) -> Self {
                Self(#support::Address::new(grain))
            }

            fn grain_name(&self) -> &str {
                &self.0.grain().identity().identity
            }
        }

        impl ::core::convert::AsRef<::gristmill::GrainRef> for #client {
            fn as_ref(&self) -> &::gristmill::GrainRef {
                self.0.grain()
            }
        }
    }
}

fn constructor(Block { this, kind, options, .. }: &Block) -> TokenStream {
    let support = quote!(::gristmill::generated::structure);
    let (name, address) = match &options.name_type {
        None => (
            quote!(::core::convert::Into<::std::string::String>),
            quote!(#support::Address::with_text(cluster, #kind, ::core::convert::Into::into(name))),
        ),
        Some(of) => (
            quote!(::core::borrow::Borrow<#of>),
            quote!(#support::Address::with_name::<#this>(cluster, #kind, ::core::borrow::Borrow::borrow(&name))),
        ),
    };
    quote! {
        /// Creates a client for the grain with this name, whether or not it is active.
        pub fn new(cluster: &impl ::gristmill::calls::AsCluster, name: impl #name) -> Self {
            Self(#address)
        }
    }
}

fn request(method: &Method, block: &Block) -> TokenStream {
    let this = text(&block.this);
    let queue = block.queue_type().into_iter();
    let Method { ident, name, visibility, conditions, docs, value, refusal, .. } = method;
    let parameters = method.arguments().map(|Argument { ident, of, .. }| quote!(#ident: #of));
    let signature = method.signature();
    let values = method.arguments().rfold(quote!(()), |rest, Argument { ident, .. }| quote!((#ident, #rest)));
    let (request, build) = match method.shape {
        Shape::Change => (quote!(calls::Request<#value, #refusal>), quote!(change)),
        Shape::Read => (quote!(calls::ReadRequest<#value, #refusal>), quote!(read)),
        Shape::Stream => (quote!(calls::StreamRequest<#value, #refusal>), quote!(stream)),
        Shape::Job => (quote!(durable::JobCall<#value #(, #queue)*>), quote!(job)),
    };
    let summary = format!("Calls `{this}::{ident}`.");
    let summary = docs.iter().all(|it| !it.path().is_ident("doc")).then(|| quote!(#[doc = #summary]));
    quote! {
        #(#conditions)*
        #summary
        #(#docs)*
        #visibility fn #ident(&self #(, #parameters)*) -> ::gristmill::#request {
            self.0.#build(#name, &#signature, &#values)
        }
    }
}
