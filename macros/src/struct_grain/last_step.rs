//! Marks the step with which a job ends, so that its end can be committed in place of its record.
//!
//! That is only safe if no code of the job follows. So the step has to be the last statement, apart from an `Ok(())`,
//! and its result has to be unused. Whether another job has called this function shows only at run time.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{Expr, ImplItem, ImplItemFn, ItemImpl, ReturnType, Stmt, parse_quote};

use super::block::Block;
use super::method::Shape;
use super::steps::job_parameter;

/// Another attribute may be a macro that adds code after the body.
const INERT_ATTRIBUTES: [&str; 5] = ["doc", "cfg", "allow", "expect", "deprecated"];

pub(super) fn mark_all(block: &Block, item: &mut ItemImpl) {
    for item in &mut item.items {
        if let ImplItem::Fn(item) = item
            && let Some(job) = block.methods.iter().find(|it| it.shape == Shape::Job && it.ident == item.sig.ident)
        {
            mark(item, &job.name);
        }
    }
}

fn mark(item: &mut ImplItemFn, name: &str) -> Option<()> {
    let job = job_parameter(&item.sig)?.clone();
    let is_inert = item.attrs.iter().all(|it| INERT_ATTRIBUTES.iter().any(|inert| it.path().is_ident(inert)));
    let is_shadowed = |it: &Stmt| matches!(it, Stmt::Local(local) if mentions(local.pat.to_token_stream(), &job));
    if !is_inert || item.sig.asyncness.is_none() || item.block.stmts.iter().any(is_shadowed) {
        return None;
    }

    let returns_unit = matches!(item.sig.output, ReturnType::Default);
    let last = match item.block.stmts.as_mut_slice() {
        [.., Stmt::Expr(last, Some(_)), Stmt::Expr(end, None)] if is_ok_unit(end) => last,
        [.., Stmt::Expr(last, _)] if returns_unit => last,
        _ => return None,
    };
    let Expr::Await(awaited) = last else { return None };
    let Expr::MethodCall(step) = &*awaited.base else { return None };
    if step.method != "step" || !matches!(&*step.receiver, Expr::Path(path) if path.path.is_ident(&job)) {
        return None;
    }

    let body = Ident::new("__body", Span::mixed_site());
    *awaited.base = parse_quote!(#body.last_step(#step));
    // A statement before an item would be a lint in the user's code.
    let first = item.block.stmts.iter().take_while(|it| matches!(it, Stmt::Item(_))).count();
    item.block
        .stmts
        .insert(first, parse_quote!(let #body = ::gristmill::generated::structure::JobBody::enter(&#job, #name);));
    Some(())
}

fn is_ok_unit(expression: &Expr) -> bool {
    let tokens = expression.to_token_stream().to_string();
    tokens.split_whitespace().collect::<String>() == "Ok(())"
}

fn mentions(tokens: TokenStream, name: &Ident) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(ident) => ident == *name,
        TokenTree::Group(group) => mentions(group.stream(), name),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_marked(function: &str) -> bool {
        mark(&mut syn::parse_str(function).unwrap(), "work").is_some()
    }

    #[test]
    fn only_a_step_without_code_after_it_is_marked() {
        let with_body = |output, body| is_marked(&format!("async fn work(job: &Job<Self>) {output} {{ {body} }}"));
        assert!(with_body("", r#"first(); job.step("a", f).await;"#));
        assert!(with_body("", r#"job.step("a", f).await"#));
        assert!(with_body("-> Result<(), E>", r#"job.step("a", f).await; Ok(())"#));

        assert!(!with_body("", r#"job.step("a", f).await; log();"#));
        assert!(!with_body("", r#"log(job.step("a", f).await);"#));
        assert!(!with_body("", r#"job.call("a", f).await;"#));
        assert!(!with_body("", r#"other.step("a", f).await;"#));
        assert!(!with_body("", r#"let (job, _) = other(); job.step("a", f).await;"#));
        assert!(!with_body("-> Result<(), E>", r#"job.step("a", f).await"#));
        assert!(!with_body("-> Result<(), E>", r#"job.step("a", f).await?; Ok(())"#));
        assert!(!is_marked("async fn work(_: &Job<Self>, job: model::Job) { job.step().await; }"));
        assert!(!is_marked(r#"#[logged] async fn work(job: &Job<Self>) { job.step("a", f).await; }"#));
    }
}
