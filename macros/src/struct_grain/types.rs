//! Inspects types by their syntax, which is all that a macro sees.

use proc_macro2::{Group, Ident, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{GenericArgument, PathArguments, Type};

const CONTEXTS: [&str; 4] = ["Turn", "View", "GrainContext", "ClusterContext"];

/// A type without parentheses, and without the invisible group that `macro_rules!` puts around a `$name:ty`.
pub(super) fn bare(of: &Type) -> &Type {
    match of {
        Type::Group(group) => bare(&group.elem),
        Type::Paren(parentheses) => bare(&parentheses.elem),
        other => other,
    }
}

/// The last segment of a path, and its type arguments.
pub(super) fn split(of: &Type) -> Option<(&Ident, Vec<&Type>)> {
    let Type::Path(path) = bare(of) else { return None };
    let last = path.path.segments.last()?;
    let PathArguments::AngleBracketed(list) = &last.arguments else { return Some((&last.ident, Vec::new())) };
    let types = list.args.iter().filter_map(|it| if let GenericArgument::Type(it) = it { Some(it) } else { None });
    Some((&last.ident, types.collect()))
}

/// The type arguments of a path whose last segment is `name`.
pub(super) fn arguments_of<'a>(of: &'a Type, name: &str) -> Option<Vec<&'a Type>> {
    split(of).filter(|(last, _)| *last == name).map(|(_, arguments)| arguments)
}

/// Returns `true` if the type contains this keyword or punctuation at any depth.
pub(super) fn contains(of: &Type, token: &str) -> bool {
    fn search(tokens: TokenStream, token: &str) -> bool {
        tokens.into_iter().any(|tree| match tree {
            TokenTree::Group(group) => search(group.stream(), token),
            other => other.to_string() == token,
        })
    }
    search(of.to_token_stream(), token)
}

/// Replaces `Self`, which would mean the client in the client's methods.
pub(super) fn without_self(of: &Type, this: &Type) -> Type {
    fn replace(tokens: TokenStream, this: &Type) -> TokenStream {
        let replace_tree = |tree| match tree {
            TokenTree::Ident(ident) if ident == "Self" => this.to_token_stream(),
            TokenTree::Group(group) => {
                let mut new = Group::new(group.delimiter(), replace(group.stream(), this));
                new.set_span(group.span());
                new.into_token_stream()
            }
            other => other.into(),
        };
        tokens.into_iter().map(replace_tree).collect()
    }
    syn::parse2(replace(of.to_token_stream(), this)).unwrap_or_else(|_| of.clone())
}

/// The text of the type that owns what a reference to this type borrows.
pub(super) fn owned(of: &Type) -> String {
    match (bare(of), split(of)) {
        (Type::Slice(slice), _) => format!("Vec<{}>", text(&slice.elem)),
        (_, Some((name, _))) if name == "str" => "String".into(),
        (_, Some((name, _))) if name == "Path" => "PathBuf".into(),
        (of, _) => text(of),
    }
}

/// The type as a user would write it, for an error message.
pub(super) fn text(of: &Type) -> String {
    let spaced = of.to_token_stream().to_string();
    [" <", "< ", " >", " ::", ":: ", "& ", " ,"].iter().fold(spaced, |text, gap| text.replace(gap, gap.trim()))
}

/// Generates a constant expression that tells whether the values of a type need no check of their round trip.
pub(super) fn is_plain(of: &impl ToTokens) -> TokenStream {
    quote!({
        #[allow(unused_imports)]
        use ::gristmill::generated::structure::NoProof as _;
        ::gristmill::generated::structure::Proof::<#of>::IS_PLAIN
    })
}

/// Returns `true` if the type is meant as a context, whether or not it is the right one.
pub(super) fn is_context(of: &Type) -> bool {
    let (of, is_reference) = if let Type::Reference(to) = bare(of) { (&*to.elem, true) } else { (of, false) };
    // A type of the user may have the name of a context, but then it is passed by value and has no parameter.
    split(of).is_some_and(|(name, grain)| {
        CONTEXTS.iter().any(|context| name == context) && (is_reference || !grain.is_empty())
            || name == "Job" && is_reference && !grain.is_empty()
    })
}

/// Whether a parameter of this type is the job, and not an argument whose type has that name.
pub(super) fn is_job(parameter: &Type) -> bool {
    let of = if let Type::Reference(to) = bare(parameter) { &*to.elem } else { parameter };
    is_context(parameter) && arguments_of(of, "Job").is_some()
}
