//! Parses one method of a grain, and rejects those that cannot be calls.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::ext::IdentExt as _;
use syn::{
    Attribute, Error, FnArg, Ident, ImplItemFn, Pat, PatType, ReceiverKind, Result, ReturnType, Signature, Type,
    TypeReference, Visibility,
};

use super::hook::Hook;
use super::options::CallOptions;
use super::output::{Output, Returns};
use super::steps::{Step, steps_of};
use super::types::{bare, contains, is_context, is_job, is_plain, owned, split, text, without_self};

const HELPERS: &str = "put helper functions into another `impl` block";

/// Types that are arguments, although they are often taken by reference.
const PLAIN_DATA: [&str; 19] = [
    "String", "Vec", "Option", "bool", "char", "u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32", "i64",
    "i128", "f32", "f64", "Uuid",
];

/// A method. `Self` has been replaced in its types.
pub(super) struct Method {
    pub(super) ident: Ident,
    /// Its name on the wire.
    pub(super) name: String,
    pub(super) visibility: Visibility,
    /// Its `cfg` attributes, which everything generated for it needs too.
    pub(super) conditions: Vec<Attribute>,
    /// The attributes that the client's method gets: documentation and deprecation.
    pub(super) docs: Vec<Attribute>,
    pub(super) shape: Shape,
    pub(super) is_self_only: bool,
    pub(super) is_subscriber: bool,
    pub(super) is_write_behind: bool,
    /// It returns the limits of the jobs, and cannot be called.
    pub(super) is_job_limit: bool,
    /// A hook cannot be called.
    pub(super) hook: Option<Hook>,
    pub(super) is_async: bool,
    /// It serves the calls of a trait grain, and is not on the client.
    pub(super) is_prost: bool,
    /// The parameters after `self`.
    pub(super) parameters: Vec<Parameter>,
    /// The type of a successful result, or of an item of a stream.
    pub(super) value: Type,
    pub(super) refusal: Type,
    pub(super) returns: Returns,
    /// The form of a stream's items.
    pub(super) item: Returns,
    /// The steps of a job that have literal names.
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Change,
    Read,
    Stream,
    Job,
}

pub(super) enum Parameter {
    /// The turn, the view or the job, with the span of its type.
    Context(Span),
    /// A reference to this type.
    Services(Type),
    Argument(Argument),
}

pub(super) struct Argument {
    pub(super) ident: Ident,
    /// Its key on the wire.
    pub(super) key: String,
    pub(super) of: Type,
}

impl Method {
    /// Removes the `call` attributes from the item, also if it has an error.
    pub(super) fn parse(item: &mut ImplItemFn, this: &Type) -> Result<Self> {
        let options: Vec<_> = item.attrs.extract_if(.., |attribute| attribute.path().is_ident("call")).collect();
        let signature = &item.sig;
        let ident = &item.sig.ident;
        let options = CallOptions::parse(&options)?;
        let shape = parse_shape(signature)?;
        if let Some(hook) = options.hook.filter(|_| shape != Shape::Change) {
            return Err(Error::new_spanned(ident, format!("`{hook}` is a change, so `{ident}` takes `&mut self`")));
        }

        // A private method that cannot be a call is often not meant to be one.
        let with_advice = |error: Error, of: &Type| match item.vis {
            Visibility::Inherited if !is_context(of) => Error::new_spanned(of, format!("{error}, or {HELPERS}")),
            _ => error,
        };
        let parse = |input| Parameter::parse(input, shape, this).map_err(|error| with_advice(error, &input.ty));
        let parameters = typed_inputs(signature).map(parse).collect::<Result<_>>()?;
        let output = match &signature.output {
            ReturnType::Default => Output::nothing(),
            ReturnType::Type(_, written) => {
                Output::parse(written, this).map_err(|error| with_advice(error, written))?
            }
        };
        check_output(signature, shape, &output, &options)?;

        let attributes = |names: &[&str]| {
            item.attrs.iter().filter(|it| names.iter().any(|name| it.path().is_ident(name))).cloned().collect()
        };
        let method = Self {
            ident: ident.clone(),
            name: options.name.unwrap_or_else(|| ident.unraw().to_string()),
            visibility: item.vis.clone(),
            conditions: attributes(&["cfg"]),
            docs: attributes(&["doc", "deprecated"]),
            shape: if output.item.is_some() { Shape::Stream } else { shape },
            is_self_only: options.is_self_only,
            is_subscriber: options.is_subscriber,
            is_write_behind: options.is_write_behind,
            is_job_limit: options.is_job_limit,
            hook: options.hook,
            is_async: signature.asyncness.is_some(),
            is_prost: options.is_prost,
            parameters,
            value: output.value,
            refusal: output.refusal,
            returns: output.returns,
            item: output.item.unwrap_or(Returns::Value),
            steps: if shape == Shape::Job { steps_of(item) } else { Vec::new() },
        };
        method.check_arguments()?;
        Ok(method)
    }

    /// Whether the client and the contract have it.
    pub(super) const fn is_on_client(&self) -> bool {
        !self.is_prost && self.hook.is_none()
    }

    /// The parameters that callers send.
    pub(super) fn arguments(&self) -> impl DoubleEndedIterator<Item = &Argument> {
        self.parameters.iter().filter_map(|it| if let Parameter::Argument(it) = it { Some(it) } else { None })
    }

    /// Generates the expression that checks the types of the arguments, for both the client and the host.
    pub(super) fn signature(&self) -> TokenStream {
        let Self { value, refusal, .. } = self;
        let keys = self.arguments().map(|argument| &argument.key);
        // An error points from the first argument to the last.
        let last = self.arguments().next_back().and_then(|argument| argument.of.to_token_stream().into_iter().last());
        let close = last.map(|token| quote_spanned!(token.span()=> >));
        let types = self.arguments().rfold(quote!(()), |rest, Argument { ident, of, .. }| {
            quote_spanned!(ident.span()=> ::gristmill::generated::structure::Pair<#of, #rest #close)
        });
        let is_plain = is_plain(&types);
        quote!(::gristmill::generated::structure::signature::<#types, #value, #refusal>(&[#(#keys),*], #is_plain))
    }

    fn check_arguments(&self) -> Result<()> {
        if let Some(hook) = self.hook {
            return hook.check(&self.ident, self.arguments().map(|argument| &argument.of), &self.value);
        }
        if self.is_subscriber && (self.shape != Shape::Change || self.arguments().count() != 1) {
            let problem = "a subscriber takes `&mut self` and one argument, the message of the topic";
            return Err(Error::new_spanned(&self.ident, problem));
        }
        if self.is_write_behind && self.shape != Shape::Change {
            return Err(Error::new_spanned(&self.ident, "only a method with `&mut self` can have `write_behind`"));
        }
        for (index, Argument { ident, key, .. }) in self.arguments().enumerate() {
            if self.is_prost && index > 0 {
                return Err(Error::new_spanned(ident, "a method with `#[call(prost)]` takes at most one message"));
            }
            if self.arguments().take(index).any(|other| other.key == *key) {
                return Err(Error::new_spanned(ident, format!("two arguments would be sent as `{key}`: rename one")));
            }
        }
        Ok(())
    }
}

impl Parameter {
    pub(super) fn parse(input: &PatType, shape: Shape, this: &Type) -> Result<Self> {
        let reference = if let Type::Reference(reference) = bare(&input.ty) { Some(reference) } else { None };
        let error = |problem: String| Err(Error::new_spanned(&input.ty, problem));
        let (own, receiver) = match shape {
            Shape::Change => ("Turn", "with `&mut self`"),
            Shape::Read | Shape::Stream => ("View", "with `&self`"),
            Shape::Job => ("Job", "without `self`"),
        };
        match (split(reference.map_or(&input.ty, |reference| &reference.elem)), reference) {
            (Some((name, grain)), Some(to)) if name == own && grain.len() == 1 && to.mutability.is_none() => {
                return Ok(Self::Context(name.span()));
            }
            (Some((name, _)), _) if is_context(&input.ty) => {
                let this = text(this);
                let of = text(&input.ty);
                let or = match (&*name.to_string(), shape) {
                    ("Job", _) => ", or remove `self` to make it a job",
                    ("Turn", Shape::Job) => ", whose `update` has a turn",
                    ("Turn", Shape::Read) => ", or `&mut self` to change the state or send calls",
                    ("View", Shape::Change) => ", or `&self` if the method only reads",
                    _ => "",
                };
                return error(format!(
                    "a method of `{this}` {receiver} cannot take a `{of}`: write `&{own}<Self>`{or}"
                ));
            }
            _ => {}
        }

        if let Some(reference) = reference {
            return services(reference).map(|of| Self::Services(without_self(of, this))).or_else(error);
        }
        if contains(&input.ty, "&") || contains(&input.ty, "impl") {
            let of = text(&input.ty);
            return error(format!("`{of}` cannot be sent to a grain: use a concrete type that owns its data"));
        }
        let Pat::Ident(pattern) = &*input.pat else {
            let problem = format!("an argument is sent under its name: write `name: {}`", text(&input.ty));
            return Err(Error::new_spanned(&input.pat, problem));
        };
        let key = pattern.ident.unraw().to_string().trim_start_matches('_').into();
        Ok(Self::Argument(Argument { ident: pattern.ident.clone(), key, of: without_self(&input.ty, this) }))
    }
}

/// Returns how the method runs, if it can be a call. A stream counts as a read here.
fn parse_shape(signature: &Signature) -> Result<Shape> {
    let ident = &signature.ident;
    let shape = match signature.receiver().map(|receiver| &receiver.kind) {
        Some(ReceiverKind::Reference(_, _, Some(_))) => Shape::Change,
        Some(ReceiverKind::Reference(..)) => Shape::Read,
        None if takes_job(signature) => Shape::Job,
        _ => {
            let problem =
                format!("`{ident}` must take `&mut self` (a change), `&self` (a read) or `&Job<Self>`: {HELPERS}");
            return Err(Error::new_spanned(ident, problem));
        }
    };
    if ident == "new" {
        return Err(Error::new_spanned(ident, "`new` is the constructor of the client: rename the method"));
    }
    if !signature.generics.params.is_empty() {
        let problem = format!("`{ident}` is a call, which cannot be generic: use a concrete type, or {HELPERS}");
        return Err(Error::new_spanned(&signature.generics, problem));
    }
    Ok(shape)
}

/// Checks what streams and jobs require.
fn check_output(signature: &Signature, shape: Shape, output: &Output, options: &CallOptions) -> Result<()> {
    let problem = match (shape, output.item) {
        (Shape::Change, Some(_)) => "a stream runs concurrently with changes, so its method takes `&self`",
        (Shape::Job, Some(_)) => "a job cannot return a stream: store its progress with `job.update`",
        (Shape::Job, _) if signature.asyncness.is_none() => "a job is an `async fn`",
        (Shape::Job, _) | (_, Some(_)) if options.is_prost => "a stream or a job cannot have `#[call(prost)]`",
        _ => return Ok(()),
    };
    let ident = &signature.ident;
    Err(Error::new_spanned(ident, format!("`{ident}`: {problem}")))
}

/// The parameters after `self`.
pub(super) fn typed_inputs(signature: &Signature) -> impl Iterator<Item = &PatType> {
    signature.inputs.iter().filter_map(|it| if let FnArg::Typed(it) = it { Some(it) } else { None })
}

/// Returns `true` if a parameter is a `&Job<…>`.
pub(super) fn takes_job(signature: &Signature) -> bool {
    typed_inputs(signature).any(|input| is_job(&input.ty))
}

/// Returns the type of the host's value, or an error if the reference is probably meant as an argument.
fn services(reference: &TypeReference) -> std::result::Result<&Type, String> {
    let of = bare(&reference.elem);
    let borrowed = text(of);
    let owned = owned(of);
    if borrowed != owned || split(of).is_some_and(|(name, _)| PLAIN_DATA.iter().any(|plain| name == plain)) {
        Err(format!("`&{borrowed}` cannot be sent to a grain: write `{owned}`"))
    } else if contains(of, "impl") {
        Err(format!("a call cannot be generic: write a concrete type or `&dyn Trait` instead of `&{borrowed}`"))
    } else if reference.mutability.is_some() {
        Err(format!("all grains share the host's value: write `&{borrowed}`, or `{owned}` if callers send it"))
    } else {
        Ok(of)
    }
}
