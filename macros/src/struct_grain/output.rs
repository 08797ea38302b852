//! Parses the return type of a method.

use syn::{Error, GenericArgument, PathArguments, Result, Type, TypeParamBound, parse_quote};

use super::types::{arguments_of, bare, contains, owned, text, without_self};

/// `Self` has been replaced in its types.
pub(super) struct Output {
    /// The type of a successful result, or of an item of a stream.
    pub(super) value: Type,
    pub(super) refusal: Type,
    pub(super) returns: Returns,
    /// The form of the items, if the result is a stream.
    pub(super) item: Option<Returns>,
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

impl Output {
    pub(super) fn nothing() -> Self {
        Self { value: parse_quote!(()), refusal: never(), returns: Returns::Value, item: None }
    }

    pub(super) fn parse(written: &Type, this: &Type) -> Result<Self> {
        let (value, refusal, returns) = split_result(written)?;
        let (value, refusal, item) = match stream_item(value) {
            None => (value, refusal, None),
            Some(item) => match (split_result(item)?, refusal) {
                ((_, Some(own), _), Some(other)) if text(own) != text(other) => {
                    let problem = format!("a method has one type of refusal: use `{}` here too", text(other));
                    return Err(Error::new_spanned(own, problem));
                }
                ((value, own, item), _) => (value, own.or(refusal), Some(item)),
            },
        };
        if [Some(value), refusal].into_iter().flatten().any(|of| contains(of, "&") || contains(of, "impl")) {
            let (of, advice) = match bare(if item.is_some() { value } else { written }) {
                of @ Type::Reference(to) if !contains(&to.elem, "&") => {
                    (of, format!("return an owned `{}`", owned(&to.elem)))
                }
                of => (of, "return a concrete type that owns its data, or `impl Stream<Item = T>`".into()),
            };
            return Err(Error::new_spanned(of, format!("`{}` cannot be sent to a caller: {advice}", text(of))));
        }
        let refusal = refusal.map_or_else(never, |refusal| without_self(refusal, this));
        Ok(Self { value: without_self(value, this), refusal, returns, item })
    }
}

/// Returns the types of the value and of the refusal, if there is one.
fn split_result(written: &Type) -> Result<(&Type, Option<&Type>, Returns)> {
    match arguments_of(written, "Result").as_deref() {
        // Without parameters it may be a type of the user. If it is an alias, the generated code rejects it.
        None | Some([]) => Ok((written, None, Returns::Value)),
        Some(&[value, error]) => Ok(match arguments_of(error, "CallError") {
            Some(refusal) => (value, refusal.first().copied(), Returns::CallError),
            None => (value, Some(error), Returns::Refusal),
        }),
        Some(_) => Err(Error::new_spanned(written, alias_problem(written))),
    }
}

/// The `T` of `impl Stream<Item = T>`.
fn stream_item(of: &Type) -> Option<&Type> {
    let Type::ImplTrait(of) = bare(of) else { return None };
    of.bounds.iter().find_map(|bound| {
        let TypeParamBound::Trait(bound) = bound else { return None };
        let last = bound.path.segments.last().filter(|last| last.ident == "Stream")?;
        let PathArguments::AngleBracketed(list) = &last.arguments else { return None };
        if let GenericArgument::AssocType(item) = list.args.first()? { Some(&item.ty) } else { None }
    })
}

fn never() -> Type {
    parse_quote!(::gristmill::calls::Never)
}

pub(super) fn alias_problem(alias: &Type) -> String {
    format!(
        "`{}` hides the error type: write `Result<T, E>` with your own refusal `E`, or `Result<T, CallError>`",
        text(alias)
    )
}
