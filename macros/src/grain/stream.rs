//! Methods that return `Result<impl Stream<Item = Result<T, GrainError>>, GrainError>`.

use syn::spanned::Spanned;
use syn::{
    Error, FnArg, GenericArgument, PathArguments, Result, Signature, Type, TypeImplTrait, TypeParamBound,
    parse_quote_spanned,
};

use super::types::{bare, is_turn, success};

/// Returns the `T` of a reply that is a stream, or `None` for any other reply.
pub(super) fn item(reply: &Type, signature: &Signature) -> Result<Option<Type>> {
    let Type::ImplTrait(stream) = bare(reply) else { return Ok(None) };
    let Some(item) = declared_item(stream).and_then(success) else {
        return Err(Error::new_spanned(reply, "a stream must be an `impl Stream<Item = Result<T, GrainError>>`"));
    };
    match signature.inputs.iter().find(|input| matches!(input, FnArg::Typed(input) if is_turn(&input.ty))) {
        Some(turn) => Err(Error::new_spanned(turn, "a streaming method is not a transaction: take a `&GrainContext`")),
        None => Ok(Some(item.clone())),
    }
}

/// Returns the method's return type with the bounds that let its stream outlive the turn.
pub(super) fn detached(output: &Type) -> Type {
    let mut output = bare(output).clone();
    if let Type::Path(result) = &mut output
        && let Some(result) = result.path.segments.last_mut()
        && let PathArguments::AngleBracketed(arguments) = &mut result.arguments
        && let Some(GenericArgument::Type(reply)) = arguments.args.first_mut()
        && let Type::ImplTrait(stream) = bare(reply)
    {
        let bounds = stream.bounds.iter().filter(|bound| !matches!(bound, TypeParamBound::Lifetime(_)));
        *reply = parse_quote_spanned!(stream.span()=> impl #(#bounds +)* ::core::marker::Send + 'static);
    }
    output
}

fn declared_item(stream: &TypeImplTrait) -> Option<&Type> {
    let stream = stream.bounds.iter().find_map(|bound| match bound {
        TypeParamBound::Trait(bound) => bound.path.segments.last().filter(|segment| segment.ident == "Stream"),
        _ => None,
    })?;
    let PathArguments::AngleBracketed(arguments) = &stream.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::AssocType(item) if item.ident == "Item" => Some(&item.ty),
        _ => None,
    }
}
