//! Finds the names of a job's steps in its body, for the contract check.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{FnArg, ImplItemFn, LitStr, Pat};

use super::types::contains;

const STEPS: [&str; 5] = ["step", "update", "call", "until", "sleep"];

/// The literal names in calls such as `job.step("pay", …)`. It searches tokens, so that it also sees into `join!`.
pub(super) fn step_names(item: &ImplItemFn) -> Vec<String> {
    let mut names = Vec::new();
    for input in &item.sig.inputs {
        if let FnArg::Typed(input) = input
            && let Pat::Ident(job) = &*input.pat
            && contains(&input.ty, "Job")
        {
            search(item.block.to_token_stream(), &job.ident, &mut names);
        }
    }
    names
}

fn search(tokens: TokenStream, job: &Ident, names: &mut Vec<String>) {
    let tokens = Vec::from_iter(tokens);
    let mut remaining = tokens.as_slice();
    while let [first, rest @ ..] = remaining {
        match (first, rest) {
            (TokenTree::Group(group), _) => search(group.stream(), job, names),
            (TokenTree::Ident(receiver), [TokenTree::Punct(dot), TokenTree::Ident(method), call @ ..])
                if receiver == job && dot.as_char() == '.' && STEPS.iter().any(|step| method == step) =>
            {
                names.extend(first_argument(call));
            }
            _ => {}
        }
        remaining = rest;
    }
}

/// The first argument of a call, if it is a string literal. Type arguments may precede it.
fn first_argument(call: &[TokenTree]) -> Option<String> {
    let mut depth = 0;
    for token in call {
        match token {
            TokenTree::Punct(bracket) if bracket.as_char() == '<' => depth += 1,
            TokenTree::Punct(bracket) if bracket.as_char() == '>' => depth -= 1,
            TokenTree::Group(arguments) if depth == 0 && arguments.delimiter() == Delimiter::Parenthesis => {
                let name: LitStr = syn::parse2(arguments.stream().into_iter().next()?.into()).ok()?;
                return Some(name.value());
            }
            _ => {}
        }
    }
    None
}
