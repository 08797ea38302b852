//! Parses one method of a grain, and rejects those that cannot be calls.

use quote::ToTokens;
use syn::ext::IdentExt as _;
use syn::{
    Attribute, Error, FnArg, Ident, ImplItemFn, LitStr, Pat, PatType, ReceiverKind, Result, ReturnType, Type,
    TypeReference, Visibility, parse_quote,
};

use super::types::{arguments_of, bare, contains, split, text, without_self};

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
    pub(super) is_read: bool,
    pub(super) is_async: bool,
    /// It serves the calls of a trait grain, and is not on the client.
    pub(super) is_prost: bool,
    /// The parameters after `self`.
    pub(super) parameters: Vec<Parameter>,
    /// The type of a successful result.
    pub(super) value: Type,
    pub(super) refusal: Type,
    pub(super) returns: Returns,
}

pub(super) enum Parameter {
    /// The turn or the view.
    Context,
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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Returns {
    /// `T`
    Value,
    /// `Result<T, E>`
    Refusal,
    /// `Result<T, CallError<E>>`
    CallError,
}

impl Method {
    /// Removes the `call` attributes from the item, also if it has an error.
    pub(super) fn parse(item: &mut ImplItemFn, this: &Type) -> Result<Self> {
        let options: Vec<_> = item.attrs.extract_if(.., |attribute| attribute.path().is_ident("call")).collect();
        let (signature, ident) = (&item.sig, &item.sig.ident);
        let (name, is_prost) = wire_name(&options)?.unwrap_or_else(|| (ident.unraw().to_string(), false));
        let is_read = match signature.receiver().map(|receiver| &receiver.kind) {
            Some(ReceiverKind::Reference(_, _, mutability)) => mutability.is_none(),
            _ => {
                let problem = format!("`{ident}` must take `&mut self` (a change) or `&self` (a read): {HELPERS}");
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
        let typed = signature.inputs.iter().filter_map(|it| if let FnArg::Typed(it) = it { Some(it) } else { None });
        let parameters = typed.map(|input| Parameter::parse(input, is_read, this)).collect::<Result<_>>()?;
        let (value, refusal, returns) = result(&signature.output, this)?;
        let attributes = |names: &[&str]| {
            item.attrs.iter().filter(|it| names.iter().any(|name| it.path().is_ident(name))).cloned().collect()
        };
        let method = Self {
            ident: ident.clone(),
            name,
            visibility: item.vis.clone(),
            conditions: attributes(&["cfg"]),
            docs: attributes(&["doc", "deprecated"]),
            is_read,
            is_async: signature.asyncness.is_some(),
            is_prost,
            parameters,
            value,
            refusal,
            returns,
        };
        method.check_arguments().map(|()| method)
    }

    /// The parameters that callers send.
    pub(super) fn arguments(&self) -> impl DoubleEndedIterator<Item = &Argument> {
        self.parameters.iter().filter_map(|it| if let Parameter::Argument(it) = it { Some(it) } else { None })
    }

    fn check_arguments(&self) -> Result<()> {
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
    fn parse(input: &PatType, is_read: bool, this: &Type) -> Result<Self> {
        let reference = if let Type::Reference(reference) = bare(&input.ty) { Some(reference) } else { None };
        let error = |problem: String| Err(Error::new_spanned(&input.ty, problem));
        let (own, receiver) = if is_read { ("View", "&self") } else { ("Turn", "&mut self") };
        // A type of the user may have the name of a context, but then it is passed by value and has no parameter.
        match (split(reference.map_or(&input.ty, |reference| &reference.elem)), reference) {
            (Some((name, grain)), Some(to)) if name == own && grain.len() == 1 && to.mutability.is_none() => {
                return Ok(Self::Context);
            }
            (Some((name, _)), Some(_)) if name == "Turn" && is_read => {
                return error(
                    "a method with `&self` only reads, and takes a `&View<Self>`; to change the state or send calls, \
                     take `&mut self`"
                        .into(),
                );
            }
            (Some((name, grain)), _)
                if ["Turn", "View", "GrainContext", "ClusterContext"].iter().any(|context| name == context)
                    && (reference.is_some() || !grain.is_empty()) =>
            {
                return error(format!("the context of a method with `{receiver}` is `&{own}<Self>`"));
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
            return Err(Error::new_spanned(&input.pat, "an argument is sent under its name, so it needs one"));
        };
        let key = pattern.ident.unraw().to_string().trim_start_matches('_').into();
        Ok(Self::Argument(Argument { ident: pattern.ident.clone(), key, of: without_self(&input.ty, this) }))
    }
}

/// Returns the type of the host's value, or an error if the reference is probably meant as an argument.
fn services(reference: &TypeReference) -> std::result::Result<&Type, String> {
    let of = bare(&reference.elem);
    let owned = match (of, split(of)) {
        (Type::Slice(slice), _) => format!("Vec<{}>", text(&slice.elem)),
        (_, Some((name, _))) if name == "str" => "String".into(),
        (_, Some((name, _))) if PLAIN_DATA.iter().any(|plain| name == plain) => text(of),
        _ if contains(of, "impl") => return Err("write a concrete type or `&dyn Trait` for the host's value".into()),
        _ if reference.mutability.is_some() => {
            return Err(format!("all grains share the host's value: take a `&{}`, or send one by value", text(of)));
        }
        _ => return Ok(of),
    };
    Err(format!("a caller sends owned values: take a `{owned}`"))
}

/// Returns the name that `#[call]` sets, and whether it is that of a trait grain's method.
fn wire_name(options: &[Attribute]) -> Result<Option<(String, bool)>> {
    let mut found = None;
    for option in options {
        option.parse_nested_meta(|meta| {
            let key = meta.path.to_token_stream().to_string();
            if ["idempotent", "one_way"].contains(&&*key) {
                return Err(meta.error(format!("this is an option of the caller: write `client.method().{key}()`")));
            }
            if !["name", "prost"].contains(&&*key) || found.is_some() {
                return Err(meta.error("expected either `name = \"method\"` or `prost = \"method\"`"));
            }
            let name: LitStr = meta.value()?.parse()?;
            if !name.value().starts_with(|first: char| first.is_alphabetic() || first == '_') {
                return Err(Error::new(name.span(), "the name of a method begins with a letter"));
            }
            found = Some((name.value(), key == "prost"));
            Ok(())
        })?;
    }
    Ok(found)
}

/// Returns the types of the value and the refusal.
fn result(output: &ReturnType, this: &Type) -> Result<(Type, Type, Returns)> {
    let never: Type = parse_quote!(::gristmill::calls::Never);
    let ReturnType::Type(_, written) = output else { return Ok((parse_quote!(()), never, Returns::Value)) };
    if contains(written, "&") || contains(written, "impl") {
        let problem =
            format!("`{}` cannot be sent to a caller: return a concrete type that owns its data", text(written));
        return Err(Error::new_spanned(written, problem));
    }
    let output = without_self(written, this);
    match arguments_of(&output, "Result").as_deref() {
        None => Ok((output.clone(), never, Returns::Value)),
        Some(&[value, error]) => Ok(match arguments_of(error, "CallError") {
            Some(refusal) => (value.clone(), refusal.first().map_or(never, |it| (*it).clone()), Returns::CallError),
            None => (value.clone(), error.clone(), Returns::Refusal),
        }),
        Some(_) => Err(Error::new_spanned(written, alias_problem(written))),
    }
}

pub(super) fn alias_problem(alias: &Type) -> String {
    format!(
        "`{}` hides the error type: write `Result<T, E>` with your own refusal `E`, or `Result<T, CallError>`",
        text(alias)
    )
}
