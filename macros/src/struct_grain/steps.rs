//! Finds the steps of a job in its body, for the contract check.

#[cfg(test)]
mod tests;

use proc_macro2::{Delimiter, Group, Ident, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::parse::Parser as _;
use syn::punctuated::Punctuated;
use syn::{Block, Expr, FnArg, ImplItemFn, LitStr, Pat, Signature, Stmt, Token};

use super::parts::{Variables, unknown};
use super::types::is_job;

/// The methods of `Job` that record a step. A test of the source code compares this list with them.
const STEPS: [&str; 7] = ["step", "update", "call", "atomically", "until", "sleep", "child"];

/// A call such as `job.step("pay", …)`, whose name is a literal.
pub(super) struct Step {
    pub(super) name: String,
    /// The methods of its parts, if it is an atomic call.
    pub(super) parts: Option<Vec<String>>,
}

/// It searches tokens, so that it also sees into `join!`.
pub(super) fn steps_of(item: &ImplItemFn) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(job) = job_parameter(&item.sig) {
        Search { job, steps: &mut steps }.statements(&item.block.stmts, Variables::default());
    }
    steps
}

pub(super) fn job_parameter(signature: &Signature) -> Option<&Ident> {
    let mut inputs = signature.inputs.iter();
    let input = inputs.find_map(|input| match input {
        FnArg::Typed(input) if is_job(&input.ty) => Some(input),
        _ => None,
    })?;
    if let Pat::Ident(job) = &*input.pat { Some(&job.ident) } else { None }
}

struct Search<'a> {
    job: &'a Ident,
    steps: &'a mut Vec<Step>,
}

impl Search<'_> {
    fn statements(&mut self, statements: &[Stmt], mut variables: Variables) {
        for statement in statements {
            self.tokens(statement.to_token_stream(), &variables);
            variables.apply(statement);
        }
    }

    fn group(&mut self, group: &Group, variables: &Variables) {
        if group.delimiter() == Delimiter::Brace
            && let Ok(statements) = Block::parse_within.parse2(group.stream())
        {
            self.statements(&statements, variables.clone());
        } else {
            self.tokens(group.stream(), variables);
        }
    }

    fn tokens(&mut self, tokens: TokenStream, variables: &Variables) {
        let tokens = Vec::from_iter(tokens);
        let mut remaining = tokens.as_slice();
        while let [first, rest @ ..] = remaining {
            match (first, rest) {
                (TokenTree::Group(group), _) => self.group(group, variables),
                (TokenTree::Ident(receiver), [TokenTree::Punct(dot), TokenTree::Ident(method), call @ ..])
                    if receiver == self.job && dot.as_char() == '.' && STEPS.iter().any(|step| method == step) =>
                {
                    self.steps.extend(step(method, call, variables));
                }
                _ => {}
            }
            remaining = rest;
        }
    }
}

fn step(method: &Ident, call: &[TokenTree], variables: &Variables) -> Option<Step> {
    let arguments = arguments(call)?;
    let name: LitStr = syn::parse2(arguments.clone().into_iter().next()?.into()).ok()?;
    let parts = (method == "atomically").then(|| {
        let arguments = Punctuated::<Expr, Token![,]>::parse_terminated.parse2(arguments).unwrap_or_default();
        arguments.last().map_or_else(unknown, |parts| variables.methods(parts))
    });
    Some(Step { name: name.value(), parts })
}

/// The arguments of a call. Type arguments may precede them.
fn arguments(call: &[TokenTree]) -> Option<TokenStream> {
    let mut depth = 0;
    for token in call {
        match token {
            TokenTree::Punct(bracket) if bracket.as_char() == '<' => depth += 1,
            TokenTree::Punct(bracket) if bracket.as_char() == '>' => depth -= 1,
            TokenTree::Group(arguments) if depth == 0 && arguments.delimiter() == Delimiter::Parenthesis => {
                return Some(arguments.stream());
            }
            _ => {}
        }
    }
    None
}
