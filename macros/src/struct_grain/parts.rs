//! Finds the methods that the parts of a `job.atomically` call, for the contract check.
//!
//! It has only the syntax. It follows variables, branches and iterators, and ignores receivers and arguments, so that
//! most refactorings leave the result unchanged. Contract files store that result: it must not change for given code.

use std::collections::BTreeMap;

use syn::punctuated::Punctuated;
use syn::{Block, Expr, ExprCall, ExprMethodCall, Local, Macro, Pat, Stmt, Token};

/// Stands for parts that are built elsewhere, such as in another function.
const UNKNOWN: &str = "?";

/// Variables that are defined by each other could double the list with each statement.
const MAX_METHODS: usize = 64;

/// The methods in each variable of a scope, assuming that it holds parts.
#[derive(Clone, Default)]
pub(super) struct Variables(BTreeMap<String, Vec<String>>);

impl Variables {
    /// The method of each part that is written in an expression.
    pub(super) fn methods(&self, parts: &Expr) -> Vec<String> {
        match parts {
            Expr::Tuple(tuple) => self.methods_of_all(&tuple.elems),
            Expr::Array(array) => self.methods_of_all(&array.elems),
            Expr::Paren(inner) => self.methods(&inner.expr),
            Expr::Group(inner) => self.methods(&inner.expr),
            Expr::Closure(closure) => self.methods(&closure.body),
            Expr::Block(block) => self.clone().run(&block.block),
            Expr::Match(choice) => self.methods_of_all(choice.arms.iter().map(|arm| &*arm.body)),
            Expr::If(choice) => {
                let otherwise = self.methods_of_all(choice.else_branch.iter().map(|(_, branch)| &**branch));
                [self.clone().run(&choice.then_branch), otherwise].concat()
            }
            Expr::Macro(call) => self.methods_of_macro(&call.mac),
            Expr::Call(call) => self.methods_of_function(call),
            Expr::MethodCall(call) => self.methods_of_call(call),
            _ if path_of(parts) == "None" => Vec::new(),
            _ => self.0.get(&path_of(parts)).cloned().unwrap_or_else(unknown),
        }
    }

    /// Notes what a statement declares, or adds to a variable.
    pub(super) fn apply(&mut self, statement: &Stmt) {
        match statement {
            Stmt::Local(Local { pat, init, .. }) => self.bind(pat, init.as_ref().map(|init| &*init.expr)),
            Stmt::Expr(expression, _) => self.apply_additions(expression),
            _ => {}
        }
    }

    fn methods_of_all<'a>(&self, parts: impl IntoIterator<Item = &'a Expr>) -> Vec<String> {
        parts.into_iter().flat_map(|part| self.methods(part)).collect()
    }

    fn methods_of_macro(&self, call: &Macro) -> Vec<String> {
        match call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated) {
            Ok(elements) if call.path.is_ident("vec") => self.methods_of_all(&elements),
            _ => unknown(),
        }
    }

    fn methods_of_function(&self, call: &ExprCall) -> Vec<String> {
        match path_of(&call.func).as_str() {
            "Some" | "Vec::from" | "Vec::from_iter" => self.methods_of_all(&call.args),
            "Vec::new" | "Vec::with_capacity" => Vec::new(),
            _ => self.methods(&call.func),
        }
    }

    fn methods_of_call(&self, call: &ExprMethodCall) -> Vec<String> {
        let name = call.method.to_string();
        match (name.as_str(), call.args.len()) {
            ("idempotent" | "collect" | "into_iter" | "rev" | "flatten", 0)
            | ("map_refusal" | "deadline", 1)
            | ("with", 2) => self.methods(&call.receiver),
            ("map" | "filter_map" | "flat_map" | "then" | "then_some", 1) => self.methods_of_all(&call.args),
            ("chain", 1) => [self.methods(&call.receiver), self.methods_of_all(&call.args)].concat(),
            _ => vec![name],
        }
    }

    /// Returns the methods in the value of a block.
    fn run(mut self, block: &Block) -> Vec<String> {
        let Some((Stmt::Expr(value, None), statements)) = block.stmts.split_last() else { return unknown() };
        for statement in statements {
            self.apply(statement);
        }
        self.methods(value)
    }

    fn bind(&mut self, pattern: &Pat, value: Option<&Expr>) {
        match (pattern, value) {
            (Pat::Type(typed), _) => self.bind(&typed.pat, value),
            (Pat::Ident(variable), _) => {
                let mut methods = self.methods_of_all(value);
                methods.truncate(MAX_METHODS);
                self.0.insert(variable.ident.to_string(), methods);
            }
            (Pat::Tuple(patterns), Some(Expr::Tuple(values))) => {
                for (pattern, value) in patterns.elems.iter().zip(&values.elems) {
                    self.bind(pattern, Some(value));
                }
            }
            _ => {}
        }
    }

    fn apply_additions(&mut self, expression: &Expr) {
        match expression {
            Expr::MethodCall(call) if ["push", "insert", "extend"].iter().any(|name| call.method == name) => {
                self.add(&call.receiver, call.args.last());
            }
            Expr::Assign(assignment) => self.add(&assignment.left, Some(&assignment.right)),
            Expr::Block(block) => self.apply_block(&block.block),
            Expr::ForLoop(repeated) => self.apply_block(&repeated.body),
            Expr::While(repeated) => self.apply_block(&repeated.body),
            Expr::Loop(repeated) => self.apply_block(&repeated.body),
            Expr::If(choice) => {
                self.apply_block(&choice.then_branch);
                if let Some((_, otherwise)) = &choice.else_branch {
                    self.apply_additions(otherwise);
                }
            }
            Expr::Match(choice) => {
                for arm in &choice.arms {
                    self.apply_additions(&arm.body);
                }
            }
            _ => {}
        }
    }

    /// The variables that the block shadows keep their methods.
    fn apply_block(&mut self, block: &Block) {
        let mut shadowed = self.0.clone();
        let mut declared = Self::default();
        for statement in &block.stmts {
            self.apply(statement);
            if matches!(statement, Stmt::Local(_)) {
                declared.apply(statement);
            }
        }
        shadowed.retain(|name, _| declared.0.contains_key(name));
        self.0.extend(shadowed);
    }

    fn add(&mut self, variable: &Expr, parts: Option<&Expr>) {
        let added = self.methods_of_all(parts);
        if let Some(methods) = self.0.get_mut(&path_of(variable)) {
            methods.extend(added);
            methods.truncate(MAX_METHODS);
        }
    }
}

pub(super) fn unknown() -> Vec<String> {
    vec![UNKNOWN.into()]
}

/// The text of a path without its type arguments. Empty for any other expression.
fn path_of(expression: &Expr) -> String {
    let Expr::Path(path) = expression else { return String::new() };
    Vec::from_iter(path.path.segments.iter().map(|segment| segment.ident.to_string())).join("::")
}
