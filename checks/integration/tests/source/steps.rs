//! The contract check knows each method of `Job` that records a step.

use std::collections::BTreeSet;
use std::fs::read_to_string;

use quote::ToTokens as _;
use syn::{ImplItem, Item, Type, Visibility};

use crate::{read_files, repository};

const MACRO: &str = "macros/src/struct_grain/steps.rs";

/// The public methods of `Job` that record no step.
const NO_STEPS: [&str; 9] =
    ["__is_dry_run", "cluster", "due", "identity", "me", "metadata", "name", "patched", "removed_steps"];

fn public_methods_of_job() -> BTreeSet<String> {
    let files = read_files("actors/src", "rs").into_iter().filter(|file| file.text.contains("Job<"));
    let mut methods = BTreeSet::new();
    for item in files.flat_map(|file| syn::parse_file(&file.text).unwrap().items) {
        if let Item::Impl(block) = item
            && matches!(&*block.self_ty, Type::Path(of) if of.path.segments.last().unwrap().ident == "Job")
        {
            methods.extend(block.items.iter().filter_map(|item| match item {
                ImplItem::Fn(it) if matches!(it.vis, Visibility::Public(_)) => Some(it.sig.ident.to_string()),
                _ => None,
            }));
        }
    }
    methods
}

fn steps_of_macro() -> BTreeSet<String> {
    let file = syn::parse_file(&read_to_string(repository().join(MACRO)).unwrap()).unwrap();
    let list = file.items.iter().find_map(|item| match item {
        Item::Const(constant) if constant.ident == "STEPS" => Some(constant.expr.to_token_stream().to_string()),
        _ => None,
    });
    list.unwrap().split('"').skip(1).step_by(2).map(Into::into).collect()
}

#[test]
fn contract_check_knows_each_kind_of_step() {
    let mut steps = public_methods_of_job();
    steps.retain(|method| !NO_STEPS.contains(&method.as_str()));
    assert_eq!(steps, steps_of_macro(), "add a new method of `Job` to `STEPS` in {MACRO}, or to `NO_STEPS`");
}
