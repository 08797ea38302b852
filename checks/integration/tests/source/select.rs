//! Each `select!` that a simulation may run is `biased`. Otherwise it polls its branches in an order that no seed
//! controls.

use proc_macro2::{TokenStream, TokenTree};

use crate::read_files;

const SIMULATED: [&str; 4] = ["transport/src", "storage/src", "actors/src", "testkit/src"];

fn count_unbiased(tokens: TokenStream) -> usize {
    let tokens = Vec::from_iter(tokens);
    let mut count = tokens.windows(3).filter(|tokens| is_unbiased(tokens)).count();
    for token in tokens {
        if let TokenTree::Group(group) = token {
            count += count_unbiased(group.stream());
        }
    }
    count
}

fn is_unbiased(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Ident(name), TokenTree::Punct(mark), TokenTree::Group(body)] = tokens else { return false };
    if name != "select" || mark.as_char() != '!' {
        return false;
    }
    let body = body.stream().to_string();
    // The macro of the same name that builds SQL has no branches.
    body.contains("=>") && !body.starts_with("biased ;")
}

#[test]
fn each_select_is_biased() {
    let files = SIMULATED.iter().flat_map(|folder| read_files(folder, "rs"));
    let unbiased = files.filter(|file| count_unbiased(file.text.parse().unwrap()) > 0);
    let found: Vec<_> = unbiased.map(|file| file.path).collect();
    assert!(found.is_empty(), "add `biased;`, and put a branch that may always be ready last: {found:#?}");
}

#[test]
fn only_unbiased_selects_are_found() {
    let count = |code: &str| count_unbiased(code.parse().unwrap());
    assert_eq!(count("fn f() { tokio::select! { a = b => select!(c = d => {}) } }"), 2);
    assert_eq!(count("select! { biased; a = b => {} } select!(\"A\", b); select(a, b)"), 0);
}
