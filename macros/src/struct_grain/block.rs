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
    /// It is not among them.
    pub(super) job_limit: Option<Method>,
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
        let name = state_name(item);

        // This comes before any return, because it also removes the `call` attributes.
        let mut parsed = Vec::new();
        let mut constants = Vec::new();
        for item in &mut item.items {
            match item {
                ImplItem::Fn(item) => parsed.push((Method::parse(item, &this), item)),
                ImplItem::Const(item) => constants.push(&*item),
                ImplItem::Macro(item) => {
                    errors.push(Error::new_spanned(item, "#[grain] cannot see the methods that a macro generates"));
                }
                _ => {}
            }
        }

        let name = match name {
            Ok(name) => name,
            Err(error) => {
                errors.push(error);
                return None;
            }
        };
        let options = match syn::parse2(options) {
            Ok(options) => options,
            Err(error) => {
                errors.push(error);
                Options::default()
            }
        };

        let mut block = Self::new(this, &name, options, &constants);
        if block.options.memory {
            block.reject_stored_constants(&name, errors);
        }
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

    /// Creates a block without methods.
    fn new(this: Type, name: &Ident, options: Options, constants: &[&ImplItemConst]) -> Self {
        let of_types = |types: &[&str]| {
            let matching = constants.iter().filter(|item| types.iter().any(|of| arguments_of(&item.ty, of).is_some()));
            matching.copied().map(Constant::new).collect()
        };
        Self {
            this,
            kind: options.kind.clone().unwrap_or_else(|| name.to_string().to_snake_case()),
            client: options.client.clone().unwrap_or_else(|| format_ident!("{name}Client", span = name.span())),
            options,
            methods: Vec::new(),
            job_limit: None,
            rejected: Vec::new(),
            services: None,
            indexes: of_types(&["Index"]),
            collections: of_types(&["Collection"]),
            topics_and_metadata: of_types(&["Topic", "MetadataKey"]),
        }
    }

    fn reject_stored_constants(&mut self, name: &Ident, errors: &mut Vec<Error>) {
        for Constant { ident, .. } in self.indexes.drain(..).chain(self.collections.drain(..)) {
            let problem = format!("`{name}` stores nothing, so it cannot have `{ident}`: remove `memory`");
            errors.push(Error::new_spanned(ident, problem));
        }
    }

    fn add(&mut self, method: Method) -> syn::Result<()> {
        if self.options.memory && method.shape == Shape::Job {
            let problem = format!("`{}` stores nothing, so it cannot have a job: remove `memory`", text(&self.this));
            return Err(Error::new_spanned(method.ident, problem));
        }
        if self.options.memory && method.is_write_behind {
            let problem = format!("`{}` stores nothing: remove `write_behind` or `memory`", text(&self.this));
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
        if method.is_job_limit {
            return self.set_job_limit(method);
        }
        if let Some(hook) = method.hook.filter(|_| method.conditions.is_empty())
            && let Some(Method { ident: first, .. }) = self.methods.iter().find(|other| other.hook == method.hook)
        {
            return Err(Error::new_spanned(method.ident, format!("a grain has one `{hook}`, and that is `{first}`")));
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

    fn set_job_limit(&mut self, method: Method) -> syn::Result<()> {
        method.check_job_limit()?;
        let problem = match &self.job_limit {
            Some(Method { ident: first, .. }) => format!("a grain has one `job_limit`, and that is `{first}`"),
            None if self.options.memory => format!("`{}` stores nothing, so it has no jobs to limit", text(&self.this)),
            None => {
                self.job_limit = Some(method);
                return Ok(());
            }
        };
        Err(Error::new_spanned(method.ident, problem))
    }

    /// The type of the names of its queues, if it has any.
    pub(super) fn queue_type(&self) -> Option<&Type> {
        self.job_limit.as_ref()?.queue_type()
    }
}

/// Returns the name of the block's type, if that can be a grain.
fn state_name(item: &ItemImpl) -> syn::Result<Ident> {
    let this = &*item.self_ty;
    let problem = match split(this) {
        _ if item.trait_.is_some() => {
            format!("put #[grain] on `impl {}`, or on a trait, but not on `impl Trait for Type`", text(this))
        }
        Some((name, arguments)) if arguments.is_empty() && item.generics.params.is_empty() => return Ok(name.unraw()),
        _ => format!("`{}` cannot be a grain: use a struct or an enum without generic parameters", text(this)),
    };
    Err(Error::new_spanned(this, problem))
}

impl Constant {
    pub(super) fn new(item: &ImplItemConst) -> Self {
        let conditions = item.attrs.iter().filter(|attribute| attribute.path().is_ident("cfg")).cloned().collect();
        Self { ident: item.ident.clone(), conditions }
    }
}
