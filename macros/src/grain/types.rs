//! Recognizes the types of a method's parameters and result by their syntax.

use syn::{GenericArgument, PathArguments, Type};

pub(super) fn is_context(argument: &Type) -> bool {
    matches!(bare(argument), Type::Reference(reference) if is_named(&reference.elem, "GrainContext"))
}

pub(super) fn is_turn(argument: &Type) -> bool {
    matches!(bare(argument), Type::Reference(reference) if is_named(&reference.elem, "Turn"))
}

/// A type without the invisible group that `macro_rules!` puts around a `$name:ty`.
pub(super) fn bare(of: &Type) -> &Type {
    match of {
        Type::Group(group) => bare(&group.elem),
        other => other,
    }
}

/// Returns whether the last segment of a type's path is `name`.
pub(super) fn is_named(of: &Type, name: &str) -> bool {
    matches!(bare(of), Type::Path(of) if of.path.segments.last().is_some_and(|segment| segment.ident == name))
}

/// The `T` of a `Result<T, GrainError>`, or of an alias with one parameter.
pub(super) fn success(output: &Type) -> Option<&Type> {
    let Type::Path(output) = bare(output) else { return None };
    let result = output.path.segments.last().filter(|segment| segment.ident == "Result")?;
    let PathArguments::AngleBracketed(arguments) = &result.arguments else { return None };
    let is_error = |argument: &_| matches!(argument, GenericArgument::Type(error) if is_named(error, "GrainError"));
    match arguments.args.first()? {
        GenericArgument::Type(success) if arguments.args.iter().skip(1).all(is_error) => Some(success),
        _ => None,
    }
}
