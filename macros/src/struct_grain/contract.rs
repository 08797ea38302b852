//! Generates the implementation of `Contract`, which lists the types of a grain for the contract check and for HTTP.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Error, Meta, Visibility};

use super::block::{Block, Constant};
use super::method::{Argument, Method, Shape};
use super::options::Options;
use super::steps::Step;
use super::types::arguments_of;

pub(super) fn expand(block: &Block) -> TokenStream {
    let Block { this, kind, options, methods, collections, indexes, .. } = block;
    let Options { contract: Some(span), name_type, memory, schema, reads_schema, .. } = options else {
        return TokenStream::new();
    };
    if !cfg!(feature = "contract") {
        let problem = "`contract` needs the feature `contract`: cargo add gristmill --features contract";
        return Error::new(*span, problem).into_compile_error();
    }
    let name = name_type.as_ref().map(|of| quote!(__visitor.name::<#of>();));
    let state = (!memory).then(|| quote!(__visitor.state::<#this>(#schema, #reads_schema);));
    let moved_state = options.movable.then(|| quote!(__visitor.moved_state::<#this>();));
    let collections = collections.iter().map(|it| constant(it, &quote!(collection)));
    let indexes = indexes.iter().map(|it| constant(it, &quote!(index)));
    let methods = methods.iter().filter(|method| method.is_on_client()).map(method);
    let declarations = block.topics_and_metadata.iter().map(|Constant { ident, conditions }| {
        let declaration = declaration(&quote!(Self::#ident));
        quote!(#(#conditions)* #declaration)
    });
    let queues = block.queue_type().map(|of| {
        declaration(&quote!(::gristmill::generated::contract::QueueNames::<#of>(::core::marker::PhantomData)))
    });
    quote! {
        #[automatically_derived]
        #[allow(deprecated, clippy::all, clippy::pedantic)]
        impl ::gristmill::generated::contract::Contract for #this {
            const KIND: &'static str = #kind;

            fn describe(__visitor: &mut impl ::gristmill::generated::contract::Visitor) {
                #name
                #state
                #moved_state
                #(#collections)*
                #(#indexes)*
                #(#methods)*
                #(#declarations)*
                #queues
            }
        }
    }
}

fn constant(Constant { ident, conditions }: &Constant, function: &TokenStream) -> TokenStream {
    let constant = quote_spanned!(ident.span()=> Self::#ident);
    quote!(#(#conditions)* ::gristmill::generated::contract::#function(__visitor, #constant);)
}

fn declaration(value: &TokenStream) -> TokenStream {
    quote! {
        {
            #[allow(unused_imports)]
            use ::gristmill::generated::contract::WithoutSchema as _;
            ::gristmill::generated::contract::Declaration(#value).__describe(__visitor);
        }
    }
}

fn method(method: &Method) -> TokenStream {
    let Method { name, conditions, shape, value, refusal, steps, .. } = method;
    let access = match shape {
        Shape::Change => quote!(Change),
        Shape::Read => quote!(Read),
        Shape::Stream => quote!(Stream),
        Shape::Job => quote!(Job),
    };
    let arguments = method.arguments().map(|Argument { key, of, .. }| quote!(__visitor.argument::<#of>(#name, #key);));
    // `Never` is not a serde type.
    let refusal = arguments_of(refusal, "Never").is_none().then(|| quote!(__visitor.refusal::<#refusal>(#name);));
    let self_only = method.is_self_only.then(|| quote!(__visitor.self_only(#name);));
    let steps = steps.iter().map(|Step { name: step, parts }| match parts {
        Some(parts) => quote!(__visitor.atomic_step(#name, #step, &[#(#parts),*]);),
        None => quote!(__visitor.step(#name, #step);),
    });
    let endpoint = endpoint(method);
    quote! {
        #(#conditions)*
        {
            __visitor.method::<#value>(#name, ::gristmill::generated::contract::Access::#access);
            #(#arguments)*
            #refusal
            #self_only
            #(#steps)*
            #endpoint
        }
    }
}

/// Returns `None` for a method that only its own grain or module is meant to call.
fn endpoint(method: &Method) -> Option<TokenStream> {
    let Method { name, visibility, docs, shape, is_self_only, is_subscriber, .. } = method;
    if matches!(visibility, Visibility::Inherited) || matches!(shape, Shape::Job) || *is_self_only || *is_subscriber {
        return None;
    }
    let lines = docs.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(doc) if doc.path.is_ident("doc") => Some(&doc.value),
        _ => None,
    });
    let is_deprecated = docs.iter().any(|attribute| attribute.path().is_ident("deprecated"));
    let keys = method.arguments().map(|argument| &argument.key);
    let types = method.arguments().rfold(quote!(()), |rest, Argument { of, .. }| quote!((#of, #rest)));
    Some(quote! {
        __visitor.endpoint(#name, ::gristmill::generated::contract::Endpoint::new::<#types>(
            ::core::concat!(#(#lines, "\n"),*),
            #is_deprecated,
            &[#(#keys),*],
        ));
    })
}
