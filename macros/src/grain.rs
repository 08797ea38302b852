//! Adds the methods common to all grains to the trait, and generates its client.
//!
//! Every generated path is absolute, because the user's message types may shadow any name of the prelude.

mod stream;
mod types;

use heck::{ToShoutySnakeCase, ToSnakeCase};
use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, FnArg, Ident, ItemTrait, Pat, ReceiverKind, Result, ReturnType, Signature, TraitItem, Type,
    parse_quote, parse_quote_spanned,
};

use self::types::{is_context, is_named, is_turn, success};
use crate::arguments::Arguments;

/// Method names reserved for the trait and its client. `gristmill-build` has the same list.
const RESERVED: [&str; 8] =
    ["on_activate", "on_deactivate", "receive", "kind", "new", "deadline", "idempotent", "grain"];

pub(crate) fn expand(arguments: TokenStream, item: TokenStream) -> Result<TokenStream> {
    let mut item: ItemTrait = syn::parse2(item)
        .map_err(|error| Error::new(error.span(), "put #[grain] on the `impl` block of the struct, or on a trait"))?;
    let Arguments { kind, client } = syn::parse2(arguments)?;
    let kind = kind.unwrap_or_else(|| item.ident.to_string().to_snake_case());
    if !item.generics.params.is_empty() {
        return Err(Error::new_spanned(&item.generics, "a grain trait cannot have generic parameters"));
    }
    let calls = std::mem::take(&mut item.items).into_iter().map(Call::parse).collect::<Result<Vec<_>>>()?;
    let client = client.unwrap_or_else(|| format_ident!("{}Client", item.ident));

    let grain_trait = grain_trait(&item, &kind, &calls);
    let client_struct = client_struct(&client, &item, &kind, &calls);
    // A call named `once` takes precedence.
    let once = calls.iter().all(|call| call.signature.ident != "once").then(|| once(&client, &item.vis));
    Ok(quote!(#grain_trait #client_struct #once))
}

fn grain_trait(item: &ItemTrait, kind: &str, calls: &[Call]) -> TokenStream {
    let ItemTrait { attrs: attributes, vis: visibility, ident: name, .. } = item;
    let send = quote!(::core::marker::Send);
    let bounds = item.supertraits.iter();
    // A future that holds `&self` is `Send` only if the grain is `Sync`.
    let sync = calls.iter().any(|call| call.is_shared).then(|| quote!(+ ::core::marker::Sync));

    let declarations = calls.iter().map(Call::declaration);
    let names = calls.iter().filter(|call| call.can_be_timed()).map(Call::name);
    let default_methods = default_methods();
    let kind_doc = format!("Returns the kind `{kind}`, whose activations are created by `factory`.");
    let adapter = adapter(name, calls);
    quote! {
        #(#attributes)*
        #visibility trait #name: #send #sync + ::core::marker::Sized + 'static #(+ #bounds)* {
            #(#declarations)*

            #(#names)*

            #default_methods

            #[doc = #kind_doc]
            fn kind(
                factory: impl ::core::ops::Fn() -> Self + #send + ::core::marker::Sync + 'static,
            ) -> ::gristmill::Kind {
                #adapter

                ::gristmill::generated::by_type::register(
                    ::gristmill::Kind::new(#kind, move || __Adapter(factory())),
                    __METHODS,
                    <Self as #name>::receive,
                )
            }
        }
    }
}

/// Generates the methods of `Grain` that an implementation of the trait may override.
fn default_methods() -> TokenStream {
    let send = quote!(::core::marker::Send);
    let future = quote!(::core::future::Future);
    quote! {
        /// See [`Grain::on_activate`](::gristmill::Grain::on_activate).
        fn on_activate(
            &mut self,
            context: &::gristmill::GrainContext,
        ) -> impl #future<Output = ::core::result::Result<(), ::gristmill::GrainError>> + #send {
            let _ = context;
            async { ::core::result::Result::Ok(()) }
        }

        /// See [`Grain::on_deactivate`](::gristmill::Grain::on_deactivate).
        fn on_deactivate(
            &mut self,
            reason: ::gristmill::DeactivationReason,
            context: &::gristmill::GrainContext,
        ) -> impl #future<Output = ()> + #send {
            let _ = (reason, context);
            async {}
        }

        /// Handles a message that names no method, such as one from a topic. Unless this is implemented, such a message
        /// goes to the only method that takes its type, or is rejected.
        fn receive(
            &mut self,
            call: ::gristmill::Call<'_>,
            context: &::gristmill::GrainContext,
        ) -> impl #future<Output = ::core::result::Result<::gristmill::Reply, ::gristmill::GrainError>> + #send {
            ::gristmill::generated::by_type::DefaultReceive::new(&call, context)
        }
    }
}

/// Generates the `Grain` that dispatches calls to an implementation of the trait `name`.
fn adapter(name: &Ident, calls: &[Call]) -> TokenStream {
    let arms = calls.iter().map(|call| call.arm(name));
    let types = calls.iter().map(Call::types);
    quote! {
        const __METHODS: &[::gristmill::generated::by_type::MethodTypes] = {
            #[allow(unused_imports)]
            use ::gristmill::generated::by_type::Unnamed as _;
            &[#(#types),*]
        };

        struct __Adapter<__Grain>(__Grain);

        impl<__Grain: #name> ::gristmill::Grain for __Adapter<__Grain> {
            async fn on_activate(
                &mut self,
                context: &::gristmill::GrainContext,
            ) -> ::core::result::Result<(), ::gristmill::GrainError> {
                self.0.on_activate(context).await
            }

            async fn receive(
                &mut self,
                call: ::gristmill::Call<'_>,
                context: &::gristmill::GrainContext,
            ) -> ::core::result::Result<::gristmill::Reply, ::gristmill::GrainError> {
                match call.name() {
                    #(#arms)*
                    _ if ::gristmill::generated::by_type::is_default(<__Grain as #name>::receive) => {
                        ::gristmill::generated::by_type::dispatch(self, __METHODS, call, context).await
                    }
                    _ => self.0.receive(call, context).await,
                }
            }

            async fn on_deactivate(
                &mut self,
                reason: ::gristmill::DeactivationReason,
                context: &::gristmill::GrainContext,
            ) {
                self.0.on_deactivate(reason, context).await
            }
        }
    }
}

fn client_struct(client: &Ident, item: &ItemTrait, kind: &str, calls: &[Call]) -> TokenStream {
    let ItemTrait { vis: visibility, ident: name, .. } = item;
    let client_doc = format!("A client for a grain of the kind `{kind}`; see [`{name}`]. Cloning is cheap.");
    let requests = calls.iter().map(|call| call.request(visibility));
    quote! {
        #[doc = #client_doc]
        #[derive(Debug, Clone)]
        #visibility struct #client(::gristmill::GrainRef);

        #[allow(dead_code, missing_docs)]
        impl #client {
            /// Creates a client for the grain with this name, whether or not it is active.
            #visibility fn new(
                context: &::gristmill::ClusterContext,
                name: impl ::core::convert::Into<::std::string::String>,
            ) -> Self {
                Self(context.grain((#kind, name)))
            }

            /// Returns a client with this timeout for each call, including retries.
            #visibility fn deadline(&self, timeout: ::core::time::Duration) -> Self {
                Self(self.0.clone().deadline(timeout))
            }

            /// Returns a client whose calls may run twice: each is retried until its deadline.
            #visibility fn idempotent(&self) -> Self {
                Self(self.0.clone().idempotent())
            }

            /// Returns the grain reference, for untyped calls and for deactivating the grain.
            #visibility fn grain(&self) -> &::gristmill::GrainRef {
                &self.0
            }

            #(#requests)*
        }

        impl ::gristmill::GrainClient for #client {
            const KIND: &'static str = #kind;

            fn from_grain(grain: ::gristmill::GrainRef) -> Self {
                Self(grain)
            }

            fn grain_name(&self) -> &str {
                &self.0.identity().identity
            }
        }
    }
}

/// Provides `once` on the client without an inherent method, which would conflict with one that the user defines.
fn once(client: &Ident, visibility: &syn::Visibility) -> TokenStream {
    quote! {
        /// Provides `once(key)`, which returns a client whose calls are deduplicated by this idempotency key.
        impl ::core::ops::Deref for #client {
            type Target = dyn ::gristmill::generated::Keyed<Self>;

            fn deref(&self) -> &Self::Target {
                self
            }
        }

        impl ::gristmill::generated::Keyed<#client> for #client {
            fn __with_key(&self, key: &str) -> Self {
                Self(self.0.clone().once(key))
            }
        }

        #[doc(hidden)]
        #[allow(unused_imports)]
        #visibility use ::gristmill::generated::OnceByPath as _;
    }
}

/// One method of the trait.
struct Call {
    attributes: Vec<Attribute>,
    signature: Signature,
    /// Whether the method takes `&self`.
    is_shared: bool,
    message: Option<(Ident, Type)>,
    /// The success type, or `None` for a one-way method.
    reply: Option<Type>,
    /// The message type of the items, if the reply is a stream.
    item: Option<Type>,
    idempotent: bool,
}

impl Call {
    fn parse(item: TraitItem) -> Result<Self> {
        let TraitItem::Fn(method) = item else {
            return Err(Error::new_spanned(item, "a grain trait can only contain async methods"));
        };
        let signature = method.sig;
        let (options, attributes): (Vec<_>, _) =
            method.attrs.into_iter().partition(|attribute| attribute.path().is_ident("call"));
        let CallOptions { idempotent, one_way } = CallOptions::parse(&options)?;

        let name = signature.ident.to_string();
        if RESERVED.contains(&name.as_str()) {
            return Err(Error::new_spanned(
                &signature.ident,
                format!("`{name}` is reserved by #[grain]: rename the method"),
            ));
        }
        if signature.asyncness.is_none() {
            return Err(Error::new_spanned(signature.fn_token, "a grain method must be an `async fn`"));
        }
        if let Some(body) = method.default {
            return Err(Error::new_spanned(body, "a grain method cannot have a default body: move it to the `impl`"));
        }
        let Some(ReceiverKind::Reference(_, _, mutability)) = signature.receiver().map(|receiver| &receiver.kind)
        else {
            return Err(Error::new_spanned(&signature.ident, "a grain method must take `&mut self` or `&self`"));
        };
        let is_shared = mutability.is_none();

        let message = parse_message(&signature)?;
        let reply = parse_reply(&signature, one_way)?;
        let item = reply.as_ref().map(|reply| stream::item(reply, &signature)).transpose()?.flatten();
        Ok(Self { attributes, signature, is_shared, message, reply, item, idempotent })
    }

    /// Generates the trait method. Unlike that of an `async fn`, its future is `Send`.
    fn declaration(&self) -> TokenStream {
        let attributes = &self.attributes;
        let mut signature = self.signature.clone();
        let output = match &signature.output {
            ReturnType::Default => parse_quote!(()),
            ReturnType::Type(_, output) if self.item.is_some() => stream::detached(output),
            ReturnType::Type(_, output) => (**output).clone(),
        };
        signature.asyncness = None;
        // With this span, a type mismatch in an implementation points at the return type, not at the attribute.
        signature.output = parse_quote_spanned! {self.output_span()=>
            -> impl ::core::future::Future<Output = #output> + ::core::marker::Send
        };
        quote!(#(#attributes)* #signature;)
    }

    /// Returns the span at which a wrong return type is reported.
    fn output_span(&self) -> Span {
        match &self.signature.output {
            ReturnType::Default => self.signature.ident.span(),
            ReturnType::Type(_, output) => output.span(),
        }
    }

    /// Returns whether a timer or a reminder can call the method.
    fn can_be_timed(&self) -> bool {
        self.item.is_none() && self.message.as_ref().is_none_or(|(_, message)| is_named(message, "Reminder"))
    }

    /// Generates a constant with the name of the method.
    fn name(&self) -> TokenStream {
        let method = &self.signature.ident;
        let name = method.to_string();
        let constant = format_ident!("{}", name.to_shouty_snake_case());
        let docs = format!("The name of [`{method}`](Self::{}), for timers and reminders.", method.unraw());
        quote! {
            #[doc = #docs]
            #[allow(dead_code)]
            const #constant: &'static str = #name;
        }
    }

    /// Generates the names of the types by which a message identifies the method, and its reply is decoded.
    fn types(&self) -> TokenStream {
        let method = self.signature.ident.to_string();
        let name_of = |of: Option<&Type>| match of {
            _ if self.item.is_some() => quote!(::core::option::Option::None),
            Some(of) => quote!(::gristmill::generated::by_type::NameOf::<#of>::__FULL_NAME),
            None => quote!(::gristmill::generated::by_type::NameOf::<()>::__FULL_NAME),
        };
        let message = name_of(self.message.as_ref().map(|(_, message)| message));
        let reply = name_of(self.reply.as_ref());
        quote!(::gristmill::generated::by_type::MethodTypes { method: #method, message: #message, reply: #reply })
    }

    /// Generates the match arm that dispatches the call in the grain.
    fn arm(&self, of: &Ident) -> TokenStream {
        let method = &self.signature.ident;
        let name = method.to_string();
        let arguments = self.signature.inputs.iter().skip(1).map(|input| match input {
            FnArg::Typed(input) if is_turn(&input.ty) => quote!(&::gristmill::generated::turn(context)?),
            FnArg::Typed(input) if !is_context(&input.ty) => {
                let message = &input.ty;
                quote!(::gristmill::generated::message::<#message>(&call)?)
            }
            _ => quote!(context),
        });
        let grain = if self.is_shared { quote!(&self.0) } else { quote!(&mut self.0) };
        // Use the qualified path, because `self.0.into()` would resolve to the method of the prelude.
        let handled = quote_spanned!(self.output_span()=> <__Grain as #of>::#method(#grain #(, #arguments)*).await);
        let answer = quote_spanned!(self.output_span()=> #handled?);
        match (&self.item, &self.reply) {
            (Some(item), _) => quote!(#name => ::gristmill::generated::reply_stream::<#item>(context, #answer),),
            (None, Some(reply)) => quote!(#name => ::gristmill::generated::reply::<#reply>(&#answer),),
            (None, None) => quote!(#name => ::gristmill::generated::reply(&#handled),),
        }
    }

    /// Generates the client method.
    fn request(&self, visibility: &syn::Visibility) -> TokenStream {
        let method = &self.signature.ident;
        let name = method.to_string();
        let idempotent = self.idempotent;
        let docs = self.attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
        let parameter = self.message.iter().map(|(name, message)| quote!(, #name: #message));
        let message = self.message.as_ref().map_or_else(|| quote!(()), |(name, _)| quote!(#name));
        // The types are explicit, so that the compiler points at the one that is not a message.
        let sent = self.message.as_ref().map_or_else(|| quote!(()), |(_, message)| quote!(#message));
        if let Some(item) = &self.item {
            // Not a `GrainCall`, so that a turn cannot send it.
            return quote! {
                #(#docs)*
                #visibility async fn #method(
                    &self #(#parameter)*
                ) -> ::core::result::Result<::gristmill::calls::MessageStream<#item>, ::gristmill::RequestError> {
                    ::gristmill::generated::open_stream::<#sent, #item>(&self.0, #name, &#message, #idempotent).await
                }
            };
        }

        let (reply, function, arguments) = match &self.reply {
            Some(reply) => {
                (quote!(#reply), quote!(call::<#sent, #reply>), quote!(&self.0, #name, &#message, #idempotent))
            }
            None => (quote!(()), quote!(notify::<#sent>), quote!(&self.0, #name, &#message)),
        };
        let span = self.reply.as_ref().map_or_else(|| method.span(), Spanned::span);
        let send = quote_spanned!(span=> ::gristmill::generated::#function(#arguments).await);
        quote! {
            #(#docs)*
            #visibility fn #method(
                &self #(#parameter)*
            ) -> ::gristmill::GrainCall<
                impl ::core::future::Future<Output = ::core::result::Result<#reply, ::gristmill::RequestError>> + '_
            > {
                ::gristmill::generated::grain_call(async move { #send })
            }
        }
    }
}

/// The arguments of `#[call(…)]`.
#[derive(Default)]
struct CallOptions {
    idempotent: bool,
    one_way: bool,
}

impl CallOptions {
    fn parse(attributes: &[Attribute]) -> Result<Self> {
        let mut options = Self::default();
        for attribute in attributes {
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("idempotent") {
                    options.idempotent = true;
                } else if meta.path.is_ident("one_way") {
                    options.one_way = true;
                } else {
                    return Err(meta.error("expected `idempotent` or `one_way`"));
                }
                if options.idempotent && options.one_way {
                    return Err(meta.error("a method cannot be both `idempotent` and `one_way`"));
                }
                Ok(())
            })?;
        }
        Ok(options)
    }
}

/// Returns the name and the type of the parameter that callers send, if there is one.
fn parse_message(signature: &Signature) -> Result<Option<(Ident, Type)>> {
    let mut message = None;
    for input in signature.inputs.iter().skip(1) {
        let FnArg::Typed(input) = input else { continue };
        if is_context(&input.ty) || is_turn(&input.ty) {
            continue;
        }
        if message.is_some() {
            let problem = "a grain method takes at most one message: combine the parameters in a struct";
            return Err(Error::new_spanned(input, problem));
        }
        let Pat::Ident(name) = &*input.pat else {
            return Err(Error::new_spanned(&input.pat, "the message parameter must be an identifier, not a pattern"));
        };
        message = Some((name.ident.clone(), (*input.ty).clone()));
    }
    Ok(message)
}

/// Returns the success type, or `None` for a one-way method.
fn parse_reply(signature: &Signature, one_way: bool) -> Result<Option<Type>> {
    let reply = match &signature.output {
        ReturnType::Type(_, output) if one_way => {
            return Err(Error::new_spanned(
                output,
                "a one-way method cannot have a return type: its callers do not wait",
            ));
        }
        ReturnType::Type(_, output) => match success(output) {
            Some(reply) => Some(reply.clone()),
            None => return Err(Error::new_spanned(output, "a grain method must return `Result<T, GrainError>`")),
        },
        ReturnType::Default if one_way => None,
        ReturnType::Default => {
            let problem = "a grain method must return `Result<T, GrainError>`, unless it is `#[call(one_way)]`";
            return Err(Error::new_spanned(&signature.ident, problem));
        }
    };
    Ok(reply)
}

#[cfg(test)]
mod tests;
