//! Generates the implementation of `GrainState`, through which a member runs the methods.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::Type;
use syn::spanned::Spanned as _;

use super::block::{Block, Constant};
use super::limit;
use super::method::{Argument, Method, Parameter, Shape};
use super::options::Options;
use super::output::{Returns, alias_problem};
use super::types::{bare, is_plain};

pub(super) fn expand(block: &Block) -> TokenStream {
    let Block { this, client, options, methods, indexes, .. } = block;
    let support = quote!(::gristmill::generated::structure);
    let name = options.name_type.as_ref().map_or_else(|| quote!(::std::string::String), ToTokens::to_token_stream);
    let services = services(block);
    let format = format(this, options);
    let movable = options.movable.then(|| movable(this));
    let table = methods.iter().enumerate().filter(|(_, method)| method.hook.is_none()).map(table_entry);
    let hooks = methods.iter().enumerate().filter_map(hook_constant);
    let indexes = indexes.iter().map(|Constant { ident, conditions }| {
        let index = quote_spanned!(ident.span()=> Self::#ident);
        quote!(#(#conditions)* #support::DeclaredIndex::new::<Self, _>(#index))
    });
    let dispatchers = [Shape::Change, Shape::Read, Shape::Stream, Shape::Job].map(|shape| dispatcher(methods, shape));
    let job_check = job_check(methods);

    let has_plain_value = |it: &&Method| Returns::Value == if it.shape == Shape::Stream { it.item } else { it.returns };
    let aliases = methods.iter().filter(has_plain_value).map(reject_alias);
    let subscribers = methods.iter().filter(|method| method.is_subscriber).map(|method| subscriber(method, this));
    let job_limit = block.job_limit.as_ref().map(|method| {
        let called = call(method, Some(quote!(__state)), &[format_ident!("__queue")]);
        limit::constant(method, &called)
    });
    let queues = block.queue_type().map(|of| quote!(impl #support::HasQueues<#of> for #this {}));
    quote! {
        #queues
        #(#aliases)*
        #(#subscribers)*

        #[automatically_derived]
        #[allow(deprecated, unreachable_code, clippy::all, clippy::pedantic)]
        impl ::gristmill::hosting::GrainState for #this {
            type Client = #client;
            type Name = #name;
            #services

            const __FORMAT: ::core::option::Option<#support::Format<Self>> = #format;
            const __METHODS: &'static [#support::Method] = &[#(#table),*];
            #movable
            #(#hooks)*
            #job_limit

            fn __indexes() -> ::std::vec::Vec<#support::DeclaredIndex> {
                ::std::vec![#(#indexes),*]
            }

            #(#dispatchers)*
            #job_check
        }
    }
}

/// Generates an element of `__METHODS`.
fn table_entry((id, method): (usize, &Method)) -> TokenStream {
    let conditions = &method.conditions;
    let description = description(id, method);
    quote!(#(#conditions)* #description)
}

/// A hook is not in `__METHODS`, so that no message can name it.
fn hook_constant((id, method): (usize, &Method)) -> Option<TokenStream> {
    let constant = method.hook?.constant();
    let conditions = &method.conditions;
    let description = description(id, method);
    Some(quote! {
        #(#conditions)*
        const #constant: ::core::option::Option<&'static ::gristmill::generated::structure::Method> =
            ::core::option::Option::Some(&#description);
    })
}

fn description(id: usize, method: &Method) -> TokenStream {
    let support = quote!(::gristmill::generated::structure);
    let Method { name, is_self_only, is_write_behind, is_async, is_prost, .. } = method;
    let shape = match method.shape {
        Shape::Change => quote!(Change),
        Shape::Read => quote!(Read),
        Shape::Stream => quote!(Stream),
        Shape::Job => quote!(Job),
    };
    let has_context = method.parameters.iter().any(|parameter| matches!(parameter, Parameter::Context(_)));
    let has_arguments = method.arguments().next().is_some();
    quote! {
        #support::Method {
            id: #id, name: #name, shape: #support::Shape::#shape, is_self_only: #is_self_only,
            is_write_behind: #is_write_behind, is_async: #is_async, is_prost: #is_prost,
            has_context: #has_context, has_arguments: #has_arguments,
        }
    }
}

/// Generates the function that runs the methods of one shape.
fn dispatcher(methods: &[Method], shape: Shape) -> Option<TokenStream> {
    let arms: Vec<_> = methods.iter().enumerate().filter(|(_, method)| method.shape == shape).map(arm).collect();
    // The trait has defaults for these.
    if arms.is_empty() && matches!(shape, Shape::Stream | Shape::Job) {
        return None;
    }

    let support = quote!(::gristmill::generated::structure);
    let (name, receiver) = match shape {
        Shape::Change => (quote!(__change), quote!(&mut self,)),
        Shape::Read => (quote!(__read), quote!(&self,)),
        Shape::Stream => (quote!(__stream), quote!(&self,)),
        Shape::Job => (quote!(__job), quote!()),
    };
    let (context, turn) = match shape {
        Shape::Change => (quote!(Turn), quote!(__context)),
        Shape::Read | Shape::Stream => (quote!(View), quote!(#support::turn_of(__context))),
        Shape::Job => (quote!(durable::Job), quote!(#support::turn_of_job(__context))),
    };
    let outlet = (shape == Shape::Stream).then(|| quote!(__outlet: #support::Outlet,));
    // The trait checks these bounds once. With `for`, the compiler assumes them here even if they do not hold.
    let assumed = quote! {
        where for<'__a> Self:
            ::core::default::Default + ::core::clone::Clone + ::core::marker::Send + ::core::marker::Sync
    };
    Some(quote! {
        async fn #name(
            #receiver
            __method: usize,
            __call: ::gristmill::Call<'_>,
            __context: &::gristmill::#context<Self>,
            __services: &Self::Services,
            #outlet
        ) -> ::core::result::Result<::gristmill::Reply, ::gristmill::GrainError> #assumed {
            let __turn = #turn;
            match __method {
                #(#arms)*
                _ => ::core::result::Result::Err(#support::no_method(__method)),
            }
        }
    })
}

/// Generates the function that only decodes the arguments of a job.
fn job_check(methods: &[Method]) -> Option<TokenStream> {
    let arm = |(id, method): (usize, &Method)| {
        let conditions = &method.conditions;
        let signature = method.signature();
        quote!(#(#conditions)* #id => ::gristmill::generated::structure::check_arguments(__call, &#signature),)
    };
    let arms: Vec<_> = methods.iter().enumerate().filter(|(_, method)| method.shape == Shape::Job).map(arm).collect();
    (!arms.is_empty()).then(|| {
        quote! {
            fn __check_job(
                __method: usize,
                __call: &::gristmill::Call<'_>,
            ) -> ::core::result::Result<(), ::std::string::String> {
                match __method {
                    #(#arms)*
                    _ => ::core::result::Result::Ok(()),
                }
            }
        }
    })
}

/// Defines the type `Services`, which is `()` if `cfg` removes all methods that take it.
fn services(Block { services, methods, job_limit, rejected, .. }: &Block) -> TokenStream {
    let none = quote! { type Services = (); };
    let Some(of) = services.as_ref().or_else(|| rejected.iter().find_map(|method| method.services.as_ref())) else {
        return none;
    };
    let of = if is_trait_object(of) { quote_spanned!(of.span()=> ::std::sync::Arc<#of>) } else { quote!(#of) };
    let some = quote_spanned!(of.span()=> type Services = #of;);
    let takes_services = |method: &&Method| method.parameters.iter().any(|it| matches!(it, Parameter::Services(_)));
    let users = methods.iter().chain(job_limit).filter(takes_services);
    if services.is_none() || users.clone().any(|method| method.conditions.is_empty()) {
        return some;
    }
    let conditions = users.map(|method| {
        let predicates = method.conditions.iter().filter_map(|it| it.meta.require_list().ok()).map(|it| &it.tokens);
        quote!(all(#(#predicates),*))
    });
    let is_used = quote!(any(#(#conditions),*));
    quote!(#[cfg(#is_used)] #some #[cfg(not(#is_used))] #none)
}

fn is_trait_object(of: &Type) -> bool {
    matches!(bare(of), Type::TraitObject(_))
}

fn format(this: &Type, Options { memory, schema, reads_schema, prost, .. }: &Options) -> TokenStream {
    if *memory {
        return quote!(::core::option::Option::None);
    }
    let prost = prost.as_ref().map(|(option, message)| quote!(.#option::<#message>()));
    let is_plain = is_plain(this);
    quote! {
        ::core::option::Option::Some(::gristmill::generated::structure::Format {
            codec: ::gristmill::generated::structure::codec::<#this>(#is_plain) #prost,
            schema: #schema,
            reads_schema: #reads_schema,
        })
    }
}

fn movable(this: &Type) -> TokenStream {
    let is_plain = is_plain(this);
    quote! {
        const __MOVABLE: ::core::option::Option<::gristmill::generated::structure::Codec<Self>> =
            ::core::option::Option::Some(::gristmill::generated::structure::movable_codec::<#this>(#is_plain));
    }
}

/// Generates the match arm that decodes the arguments, calls the method, and encodes its result.
fn arm((id, method): (usize, &Method)) -> TokenStream {
    let Method { conditions, value, refusal, .. } = method;
    let support = quote!(::gristmill::generated::structure);
    // The user's names could be those of constants, which a pattern would match instead of binding.
    let variables: Vec<_> =
        method.arguments().enumerate().map(|(index, _)| format_ident!("__argument{index}")).collect();
    let called = call(method, (method.shape != Shape::Job).then(|| quote!(self)), &variables);
    let result = as_result(method.returns, &called);

    let body = if method.is_prost {
        let message = method.arguments().map(|argument| &argument.of);
        quote! {
            #(let #variables = ::gristmill::generated::message::<#message>(&__call)?;)*
            ::gristmill::generated::reply::<#value>(&#support::prost_result::<#value, #refusal>(#result)?)
        }
    } else if method.hook.is_some() {
        quote! {
            #(let #variables = #support::deactivation_reason(&__call);)*
            #support::ReplyEncoder::new(&__call, false).reply::<#value, #refusal>(#result)
        }
    } else {
        let signature = method.signature();
        let pattern = variables.iter().rfold(quote!(()), |rest, variable| quote!((#variable, #rest)));
        let is_plain = is_plain(value);
        let reply = reply(method, &result);
        quote! {
            let #pattern = #support::arguments(&__call, &#signature, __turn)?;
            let __encoder = #support::ReplyEncoder::new(&__call, #is_plain);
            #reply
        }
    };
    quote!(#(#conditions)* #id => { #body })
}

/// Generates the expression that calls the method. `variables` hold its arguments.
fn call(method: &Method, receiver: Option<TokenStream>, variables: &[Ident]) -> TokenStream {
    let ident = &method.ident;
    let mut next = variables.iter();
    let passed = method.parameters.iter().map(|parameter| match parameter {
        Parameter::Context(span) => Ident::new("__context", Span::call_site().located_at(*span)).into_token_stream(),
        Parameter::Services(of) if is_trait_object(of) => quote!(&**__services),
        Parameter::Services(_) => quote!(__services),
        Parameter::Argument(_) => next.next().into_token_stream(),
    });
    let passed = receiver.into_iter().chain(passed);
    let passed = quote!(#(#passed),*);
    let mut called = quote_spanned!(ident.span()=> Self::#ident(#passed));
    if method.is_async {
        called = quote_spanned!(ident.span()=> ::gristmill::generated::structure::method_future(#called).await);
    }
    called
}

/// Generates the code that encodes the result of a method, or serves its stream.
fn reply(method: &Method, result: &TokenStream) -> TokenStream {
    let Method { value, refusal, .. } = method;
    if method.shape != Shape::Stream {
        return quote!(__encoder.reply::<#value, #refusal>(#result));
    }

    let item = as_result(method.item, &quote!(__item));
    // The other refusals follow from the types of the method.
    let refusal_of = |returns| if returns == Returns::Value { quote!(#refusal) } else { quote!(_) };
    let opening = refusal_of(method.returns);
    let items = refusal_of(method.item);
    quote! {
        let __serve = __encoder.stream::<_, #value, #opening, #items>(#result, |__item| #item, __outlet)?;
        __serve.await;
        ::gristmill::Reply::empty()
    }
}

/// Converts an expression to a `Result<T, CallError<E>>`.
fn as_result(returns: Returns, value: &TokenStream) -> TokenStream {
    match returns {
        Returns::Value => quote!(::core::result::Result::Ok(#value)),
        Returns::Refusal => quote!(#value.map_err(::gristmill::CallError::Refused)),
        Returns::CallError => value.clone(),
    }
}

/// Declares the method that handles the messages of a type.
fn subscriber(method: &Method, this: &Type) -> TokenStream {
    let Method { name, conditions, .. } = method;
    let Some(Argument { key, of, .. }) = method.arguments().next() else { return TokenStream::new() };
    quote_spanned! {of.span()=>
        #(#conditions)*
        impl ::gristmill::generated::structure::Handles<#of> for #this {
            const METHOD: &'static str = #name;
            const ARGUMENT: &'static str = #key;
        }
    }
}

/// The `Err` of an alias of `Result` would be a value, and its change would be committed.
fn reject_alias(Method { value, conditions, .. }: &Method) -> TokenStream {
    let problem = alias_problem(value);
    quote_spanned! {value.span()=>
        #(#conditions)*
        #[allow(deprecated)]
        const _: () = {
            #[allow(unused_imports)]
            use ::gristmill::generated::structure::NoResult as _;
            ::core::assert!(!<::gristmill::generated::structure::Returns<#value>>::RESULT, "{}", #problem);
        };
    }
}
