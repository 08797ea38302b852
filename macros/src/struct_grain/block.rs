//! Parses the `impl` block of a grain.

use heck::ToSnakeCase as _;
use proc_macro2::TokenStream;
use quote::format_ident;
use syn::ext::IdentExt as _;
use syn::{Attribute, Error, Ident, ImplItem, ImplItemConst, ItemImpl, Type};

use super::method::{Method, Parameter, Shape, takes_job};
use super::options::Options;
use super::rejected::Rejected;
use super::types::{arguments_of, split, text};

pub(super) struct Block {
    /// The state.
    pub(super) this: Type,
    pub(super) kind: String,
    pub(super) client: Ident,
    pub(super) options: Options,
    /// Only those without errors.
    pub(super) methods: Vec<Method>,
    pub(super) rejected: Vec<Rejected>,
    /// The type that methods take by reference.
    pub(super) services: Option<Type>,
    pub(super) indexes: Vec<Constant>,
    pub(super) collections: Vec<Constant>,
    pub(super) topics_and_metadata: Vec<Constant>,
}

/// An associated constant.
pub(super) struct Constant {
    pub(super) ident: Ident,
    /// Its `cfg` attributes.
    pub(super) conditions: Vec<Attribute>,
}

impl Block {
    /// Returns `None` if nothing can be generated.
    pub(super) fn parse(options: TokenStream, item: &mut ItemImpl, errors: &mut Vec<Error>) -> Option<Self> {
        let this = (*item.self_ty).clone();
        let mut parsed = Vec::new();
        let mut indexes = Vec::new();
        let mut collections = Vec::new();
        let mut topics_and_metadata = Vec::new();
        for item in &mut item.items {
            match item {
                ImplItem::Fn(item) => parsed.push((Method::parse(item, &this), item)),
                ImplItem::Const(item) if arguments_of(&item.ty, "Index").is_some() => indexes.push(Constant::new(item)),
                ImplItem::Const(item) if arguments_of(&item.ty, "Collection").is_some() => {
                    collections.push(Constant::new(item));
                }
                ImplItem::Const(item)
                    if ["Topic", "MetadataKey"].iter().any(|it| arguments_of(&item.ty, it).is_some()) =>
                {
                    topics_and_metadata.push(Constant::new(item));
                }
                ImplItem::Macro(item) => {
                    errors.push(Error::new_spanned(item, "#[grain] cannot see the methods that a macro generates"));
                }
                _ => {}
            }
        }
        let name = match split(&this) {
            _ if item.trait_.is_some() => {
                Err(format!("put #[grain] on `impl {}`, or on a trait, but not on `impl Trait for Type`", text(&this)))
            }
            Some((name, arguments)) if arguments.is_empty() && item.generics.params.is_empty() => Ok(name.unraw()),
            _ => {
                Err(format!("`{}` cannot be a grain: use a struct or an enum without generic parameters", text(&this)))
            }
        };
        let name = name.map_err(|problem| errors.push(Error::new_spanned(&this, problem))).ok()?;
        let options: Options = syn::parse2(options).map_err(|error| errors.push(error)).unwrap_or_default();
        if options.memory {
            for Constant { ident, .. } in indexes.drain(..).chain(collections.drain(..)) {
                let problem = format!("`{name}` stores nothing, so it cannot have `{ident}`: remove `memory`");
                errors.push(Error::new_spanned(ident, problem));
            }
        }
        let kind = options.kind.clone().unwrap_or_else(|| name.to_string().to_snake_case());
        let client = options.client.clone().unwrap_or_else(|| format_ident!("{name}Client", span = name.span()));
        let (methods, rejected, services) = Default::default();
        let mut block = Self {
            this,
            kind,
            client,
            options,
            methods,
            rejected,
            services,
            indexes,
            collections,
            topics_and_metadata,
        };
        for (method, item) in parsed {
            match method.and_then(|method| block.add(method)) {
                Ok(()) => {}
                Err(error) if item.sig.receiver().is_none() && !takes_job(&item.sig) || item.sig.ident == "new" => {
                    errors.push(error)
                }
                Err(error) => block.rejected.push(Rejected::new(item, &error, &block.this)),
            }
        }
        Some(block)
    }

    fn add(&mut self, method: Method) -> syn::Result<()> {
        if self.options.memory && method.shape == Shape::Job {
            let problem = format!("`{}` stores nothing, so it cannot have a job: remove `memory`", text(&self.this));
            return Err(Error::new_spanned(method.ident, problem));
        }
        for parameter in &method.parameters {
            let Parameter::Services(own) = parameter else { continue };
            let first = text(self.services.get_or_insert_with(|| own.clone()));
            let other = text(own);
            if first != other {
                let problem = format!(
                    "the host provides one value by reference, here a `{first}`: put the `{other}` and the `{first}` \
                     into one struct, or take the `{other}` by value if callers send it"
                );
                return Err(Error::new_spanned(own, problem));
            }
        }
        let is_same = |other: &Method| (&other.name, other.is_prost) == (&method.name, method.is_prost);
        if method.conditions.is_empty()
            && self.methods.iter().any(|other| is_same(other) && other.ident != method.ident)
        {
            return Err(Error::new_spanned(method.ident, format!("two methods have the name `{}`", method.name)));
        }
        self.methods.push(method);
        Ok(())
    }
}

impl Constant {
    fn new(item: &ImplItemConst) -> Self {
        let conditions = item.attrs.iter().filter(|attribute| attribute.path().is_ident("cfg")).cloned().collect();
        Self { ident: item.ident.clone(), conditions }
    }
}
