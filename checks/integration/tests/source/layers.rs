//! Checks the imports of the library crates: no cycle among sibling modules at any depth, no import through the crate
//! root, and only downward imports between the layers of `gristmill`. The rule on cycles also applies to the benchmarks
//! and to `checks/support`.
//!
//! A module may use the items that its ancestors define. Unit tests and documentation links are exempt. Only paths are
//! checked, so a call of a method that a higher layer adds to a shared type goes unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::read_to_string;
use std::path::Path;

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Item, UseTree};

use crate::{LIBRARIES, is_test_only, read_files, repository};

/// The layers of `gristmill`, lowest first.
const LAYERS: &[&str] =
    &["runtime", "call", "telemetry", "node", "request", "persistence", "grain", "system", "cluster", "api"];

/// A path such as `crate::node::Node`, or the path of a module relative to the crate root.
type Segments = Vec<String>;

#[derive(Default)]
struct Crate {
    /// The paths that each module mentions, each with the name under which it is imported, if any.
    modules: BTreeMap<Segments, Vec<(Segments, Option<String>)>>,
}

impl Crate {
    fn read(name: &str) -> Self {
        Self::read_root(&Path::new(name).join("src/lib.rs"))
    }

    fn read_root(root: &Path) -> Self {
        let root = repository().join(root);
        Self::parse(&|module| {
            let file = if module.is_empty() { root.clone() } else { root.with_file_name(module.join("/") + ".rs") };
            read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
        })
    }

    fn parse(source: &dyn Fn(&[String]) -> String) -> Self {
        let mut this = Self::default();
        let mut pending = vec![(Segments::new(), None)];
        while let Some((module, inline)) = pending.pop() {
            let items = inline.unwrap_or_else(|| syn::parse_file(&source(&module)).unwrap().items);
            let paths = this.modules.entry(module.clone()).or_default();
            for item in items {
                match item {
                    Item::Mod(child) if child.attrs.iter().any(is_test_only) => {}
                    Item::Use(import) if import.attrs.iter().any(is_test_only) => {}
                    Item::Mod(child) => {
                        let path = [&module[..], &[child.ident.to_string()]].concat();
                        pending.push((path, child.content.map(|(_, items)| items)));
                    }
                    Item::Use(import) => flatten(&import.tree, Vec::new(), paths),
                    other => find_paths(other.to_token_stream(), paths),
                }
            }
        }
        this
    }

    /// The module that defines what `path` names in `from`; none for another crate. Follows re-exports, and records
    /// the modules that contain them.
    fn resolve(&self, from: &[String], path: &[String], through: &mut Vec<Segments>) -> Option<Segments> {
        let child = |module: &[String], name: &String| {
            Some([module, std::slice::from_ref(name)].concat()).filter(|child| self.modules.contains_key(child))
        };
        let mut module = from.to_vec();
        for (position, segment) in path.iter().enumerate() {
            match (segment.as_str(), child(&module, segment)) {
                ("crate", _) => module.clear(),
                ("self", _) => {}
                ("super", _) => drop(module.pop()),
                (_, Some(child)) => module = child,
                (_, None) if position == 0 => return None,
                (_, None) => {
                    let import = self.modules[&module].iter().find(|(_, name)| name.as_ref() == Some(segment));
                    let has_glob = self.modules[&module].iter().any(|(_, name)| name.as_deref() == Some("*"));
                    if import.is_some() || has_glob {
                        through.push(module.clone());
                    }
                    return import.map_or(Some(module.clone()), |(path, _)| self.resolve(&module, path, through));
                }
            }
        }
        Some(module)
    }

    /// The pairs of sibling modules of which the first imports from the second, and the imports through the root.
    fn imports(&self) -> (BTreeSet<(String, String)>, Vec<String>) {
        let mut edges = BTreeSet::new();
        let mut through_root = Vec::new();
        for (module, paths) in self.modules.iter().filter(|(module, _)| !module.is_empty()) {
            for (path, _) in paths {
                let mut through = Vec::new();
                let target = self.resolve(module, path, &mut through).unwrap_or_default();
                if through.contains(&Vec::new()) {
                    through_root.push(format!("{} imports {} through the root", module.join("::"), path.join("::")));
                }
                if let Some(depth) = module.iter().zip(&target).position(|(one, other)| one != other) {
                    edges.insert((module[..=depth].join("::"), target[..=depth].join("::")));
                }
            }
        }
        (edges, through_root)
    }

    fn violations(&self) -> Vec<String> {
        let (_, through_root) = self.imports();
        [self.cycles(), through_root].concat()
    }

    fn cycles(&self) -> Vec<String> {
        let (mut edges, _) = self.imports();
        // After sources and sinks are removed, the remaining modules lie on or between cycles.
        loop {
            let before = edges.clone();
            edges.retain(|(from, to)| before.iter().any(|it| it.1 == *from) && before.iter().any(|it| it.0 == *to));
            if edges == before {
                break;
            }
        }
        edges.iter().map(|(from, to)| format!("cycle: {from} imports {to}")).collect()
    }
}

fn flatten(tree: &UseTree, mut prefix: Segments, paths: &mut Vec<(Segments, Option<String>)>) {
    let (last, name) = match tree {
        UseTree::Path(path) => {
            prefix.push(path.ident.to_string());
            return flatten(&path.tree, prefix, paths);
        }
        UseTree::Group(group) => return group.items.iter().for_each(|tree| flatten(tree, prefix.clone(), paths)),
        UseTree::Name(name) => (name.ident.to_string(), name.ident.to_string()),
        UseTree::Rename(rename) => (rename.ident.to_string(), rename.rename.to_string()),
        UseTree::Glob(_) => ("self".into(), "*".into()),
    };
    prefix.push(last);
    paths.push((prefix, Some(name)));
}

/// Finds the paths that begin with `crate::` or `super::`, also inside macros.
fn find_paths(tokens: TokenStream, paths: &mut Vec<(Segments, Option<String>)>) {
    let mut path = Segments::new();
    let mut colons = 0;
    for token in tokens.into_iter().map(Some).chain([None]) {
        match &token {
            Some(TokenTree::Punct(punct)) if punct.as_char() == ':' => colons += 1,
            Some(TokenTree::Ident(ident)) if colons == 2 && !path.is_empty() => {
                path.push(ident.to_string());
                colons = 0;
            }
            _ => {
                let complete = std::mem::take(&mut path);
                paths.extend((complete.len() > 1).then_some((complete, None)));
                colons = 0;
                match token {
                    Some(TokenTree::Ident(ident)) if ident == "crate" || ident == "super" => {
                        path.push(ident.to_string())
                    }
                    Some(TokenTree::Group(group)) => find_paths(group.stream(), paths),
                    _ => {}
                }
            }
        }
    }
}

#[test]
fn no_library_crate_has_an_import_cycle() {
    let in_crate =
        |name| Crate::read(name).violations().into_iter().map(move |violation| format!("{name}: {violation}"));
    let violations: Vec<_> = LIBRARIES.iter().copied().flat_map(in_crate).collect();
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn no_benchmark_or_support_module_is_in_a_cycle() {
    let files = ["checks/benches", "checks/support"].into_iter().flat_map(|folder| read_files(folder, "rs"));
    let roots: Vec<_> =
        files.map(|file| file.path).filter(|path| path.ends_with("main.rs") || path.ends_with("lib.rs")).collect();
    assert!(roots.iter().any(|root| root.ends_with("turns/main.rs")), "{roots:?}");

    let mut cycles = Vec::new();
    for root in roots {
        cycles.extend(Crate::read_root(&root).cycles().iter().map(|cycle| format!("{}: {cycle}", root.display())));
    }
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn layers_import_only_downwards() {
    let actors = Crate::read("actors");
    let top_level = actors.modules.keys().filter(|module| module.len() == 1).map(|module| module[0].as_str());
    assert_eq!(BTreeSet::from_iter(top_level), LAYERS.iter().copied().collect(), "each module belongs to a layer");
    let layer = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    let (edges, _) = actors.imports();
    assert!(edges.contains(&("cluster".into(), "system".into())), "{edges:?}");
    let upwards: Vec<_> = edges.iter().filter(|(from, to)| layer(from) < layer(to)).collect();
    assert!(upwards.is_empty(), "{upwards:?}");
}

#[test]
fn components_and_features_do_not_import_their_driver() {
    let actors = Crate::read("actors");
    let imports_driver = |name: &str| {
        let root: Segments = format!("persistence::{name}").split("::").map(String::from).collect();
        assert!(actors.modules.contains_key(&root), "{root:?}");
        let modules = actors.modules.iter().filter(|(module, _)| module.starts_with(&root));
        modules.flat_map(|(_, paths)| paths).any(|(path, _)| path.iter().any(|segment| segment == "Driver"))
    };
    assert!(imports_driver("driver::turns"));
    assert!(!imports_driver("backend"));
    let components = ["pipeline", "readers", "memory", "actions", "keyed", "open_turn", "permit", "waiter"];
    for name in components.into_iter().chain(["flusher", "recovery", "participant"]) {
        assert!(!imports_driver(&format!("driver::{name}")), "{name}");
    }
}

#[test]
fn violations_are_found_through_re_exports_and_macros() {
    let planted = Crate::parse(&|module| {
        match &*module.join("::") {
            "" => "mod a; mod b; pub use self::b::Public;",
            "a" => "mod x; mod y; use self::x::X; #[cfg(test)] mod tests;",
            "a::x" => "use super::{y::Y}; use crate::Public;",
            "a::y" => "fn f() { vec![super::X]; }",
            _ => "/// See [`crate::a`].\n pub(crate) struct Public;",
        }
        .into()
    });
    let expected =
        ["cycle: a::x imports a::y", "cycle: a::y imports a::x", "a::x imports crate::Public through the root"];
    assert_eq!(planted.violations(), expected);
}
