//! One binding per statement: no statement builds a tuple only to destructure it.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::{LIBRARIES, read_files};

/// Frozen programs, and a table whose macro has the syntax `type = value`.
const EXEMPT: [&str; 2] = ["checks/released", "testkit/src/contract/tests/reality/identities.rs"];

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

fn is_tuple(token: &TokenTree) -> bool {
    let TokenTree::Group(group) = token else { return false };
    group.delimiter() == Delimiter::Parenthesis && group.stream().into_iter().any(|token| is_punct(&token, ','))
}

/// The tuple with which these tokens end, apart from a type annotation.
fn tuple_pattern(tokens: &[TokenTree]) -> Option<&TokenTree> {
    let pattern = match tokens {
        [.., pattern, colon, _] if is_punct(colon, ':') => pattern,
        [.., TokenTree::Ident(function), _] if function != "let" => return None,
        _ => tokens.last()?,
    };
    is_tuple(pattern).then_some(pattern)
}

/// Returns the left side of each such `let` or assignment. Tokens, unlike a syntax tree, include the bodies of macros.
fn packed_statements(tokens: TokenStream) -> Vec<String> {
    let tokens = Vec::from_iter(tokens);
    let mut found = Vec::new();
    for statement in tokens.split(|token| is_punct(token, ';') || is_punct(token, ',')) {
        if let [left @ .., equals, right] = statement
            && is_punct(equals, '=')
            && is_tuple(right)
            && let Some(pattern) = tuple_pattern(left)
        {
            found.push(pattern.to_string());
        }
    }
    for token in tokens {
        if let TokenTree::Group(group) = token {
            found.extend(packed_statements(group.stream()));
        }
    }
    found
}

#[test]
fn each_statement_has_one_binding() {
    let folders = LIBRARIES.iter().chain(&["cli", "examples", "checks"]);
    let files = folders.flat_map(|folder| read_files(folder, "rs"));
    let mut found = Vec::new();
    for file in files.filter(|file| !EXEMPT.iter().any(|path| file.path.starts_with(path))) {
        for pattern in packed_statements(file.text.parse().unwrap()) {
            found.push(format!("{}: {pattern}", file.path.display()));
        }
    }
    assert!(found.is_empty(), "split these statements, or use `mem::swap`: {found:#?}");
}

#[test]
fn only_packed_statements_are_found() {
    let count = |code: &str| packed_statements(code.parse().unwrap()).len();
    assert_eq!(count("let (a, mut b) = (1, 2); let (c, d): (u8, _) = (1, 2);"), 2);
    assert_eq!(count("if x {} (self.a, b) = (1, 2); select! { _ = x => (a, b) = (1, 2), }"), 2);
    assert_eq!(count("let (a, b) = channel(1, 2); let pair: (u8, u8) = (1, 2); *cell(x, y) = (1, 2);"), 0);
    assert_eq!(count("let (Some(a), Some(b)) = (x, y) else { return }; (a, b) == (1, 2)"), 0);
}
