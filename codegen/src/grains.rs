//! Decides the names of each service's trait, client, kind and methods.
//!
//! Stored state and calls on the wire depend on these names. A name therefore deviates from the default rule only if
//! that would not compile, and kinds and methods never depend on the order in a file.

use std::collections::{BTreeMap, BTreeSet};

use heck::{ToSnakeCase, ToUpperCamelCase};
use prost_build::Module;
use protox::prost_reflect::{DescriptorPool, MethodDescriptor, ServiceDescriptor};

use crate::error::Error;
use crate::sources::Sources;

/// The names that `#[grain]` reserves for the trait and its client.
const RESERVED: [&str; 8] =
    ["on_activate", "on_deactivate", "receive", "kind", "new", "deadline", "idempotent", "grain"];

/// The options of the builder, keyed by full name.
#[derive(Debug, Default)]
pub(crate) struct Choices {
    pub(crate) kinds: BTreeMap<String, String>,
    pub(crate) turns: BTreeSet<String>,
    pub(crate) streams: BTreeSet<String>,
}

#[derive(Clone)]
pub(crate) struct Grain {
    /// The full name in the file.
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) client: String,
    pub(crate) kind: String,
    /// Keyed by the method's name in the file.
    pub(crate) calls: BTreeMap<String, Call>,
}

#[derive(Clone)]
pub(crate) struct Call {
    /// The method name in Rust and on the wire.
    pub(crate) name: String,
    pub(crate) takes_turn: bool,
}

pub(crate) fn plan(pool: &DescriptorPool, choices: &Choices, warnings: &mut Vec<String>) -> Result<Vec<Grain>, Error> {
    check_choices(pool, choices)?;
    let mut taken = type_names(pool);
    let mut claim = |service: &ServiceDescriptor, mut stem: String, filler: &str, suffix: &str| {
        while !taken.insert((service.package_name().into(), format!("{stem}{suffix}"))) {
            stem.push_str(filler);
        }
        stem + suffix
    };
    // Name the traits first, so that a service `AccountClient` keeps its name when there is also an `Account`.
    let names: Vec<_> = pool.services().map(|of| claim(&of, type_name(of.name()), "Service", "")).collect();

    let mut grains = Vec::new();
    for (service, name) in pool.services().zip(names) {
        let client = claim(&service, name.clone(), "Grain", "Client");
        let kind = match choices.kinds.get(service.full_name()) {
            Some(chosen) => chosen.clone(),
            None => type_name(service.name()).to_snake_case(),
        };
        let calls = calls(&service, choices, warnings)?;
        grains.push(Grain { service: service.full_name().into(), name, client, kind, calls });
    }
    Ok(grains)
}

pub(crate) fn reject_streaming_only(sources: &Sources) -> Result<(), Error> {
    let is_given = |method: &_| sources.given.iter().any(|name| name == MethodDescriptor::parent_file(method).name());
    let methods: Vec<_> = methods(&sources.pool).filter(is_given).collect();
    match methods.first() {
        Some(first) if methods.iter().all(streams) => {
            Err(Error::Streams { service: first.parent_service().name().into(), method: first.name().into() })
        }
        _ => Ok(()),
    }
}

fn calls(
    of: &ServiceDescriptor,
    choices: &Choices,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, Call>, Error> {
    let mut calls = BTreeMap::<String, Call>::new();
    for method in of.methods() {
        let full = method.full_name();
        if let Some(reason) = reason_to_skip(&method, choices)? {
            warnings.push(format!("{full} is skipped, because {reason}"));
            continue;
        }
        if is_reenterable(&method) == Some(true) {
            warnings.push(format!("{full} is `reenterable`, which is ignored: a grain handles one call at a time"));
        }

        // This is the only public access to prost-build's snake case conversion, which escapes keywords.
        let mut name = Module::from_protobuf_package_name(method.name()).to_string();
        if RESERVED.contains(&name.as_str()) {
            name.push('_');
        }
        if let Some((other, _)) = calls.iter().find(|(_, call)| call.name == name) {
            let problem = format!("{full} and {other} are both `{name}` in Rust");
            return Err(Error::Unsupported { problem, remedy: "rename one of them" });
        }

        let takes_turn = is_chosen(&method, &choices.turns) && !streams(&method);
        calls.insert(method.name().into(), Call { name, takes_turn });
    }
    Ok(calls)
}

/// Server streaming is opt-in, because a new method of the trait would break its existing implementations.
fn reason_to_skip(method: &MethodDescriptor, choices: &Choices) -> Result<Option<String>, Error> {
    let full = method.full_name();
    let unsupported = |problem, remedy| Err(Error::Unsupported { problem: format!("{full} {problem}"), remedy });
    let is_named = choices.streams.contains(full);
    let is_enabled = is_chosen(method, &choices.streams);
    match (method.is_client_streaming(), method.is_server_streaming()) {
        (true, _) if is_named => unsupported(
            "uses client streaming, which grains do not support",
            "send each message in a call of its own, or remove the option `stream` to skip the method",
        ),
        (true, _) => Ok(Some("grains do not support client streaming: send each message in a call of its own".into())),
        (false, true) if !is_enabled => Ok(Some(format!(
            "server streaming is not enabled for it: use `gristmill_build::Builder::new().stream({full:?})`"
        ))),
        (false, true) if choices.turns.contains(full) => {
            unsupported("is a streaming method, which cannot be a transaction", "remove the option `turn`")
        }
        (false, false) if is_named => unsupported(
            "does not return a stream",
            "declare it with `returns (stream …)`, or remove the option `stream`",
        ),
        (false, _) => Ok(None),
    }
}

/// Returns whether an option names the method or its service.
fn is_chosen(method: &MethodDescriptor, names: &BTreeSet<String>) -> bool {
    names.contains(method.full_name()) || names.contains(method.parent_service().full_name())
}

/// Rejects unknown names: a misspelt service would silently keep its default kind.
fn check_choices(pool: &DescriptorPool, choices: &Choices) -> Result<(), Error> {
    let mut known: Vec<String> = pool.services().map(|service| service.full_name().into()).collect();
    if let Some(name) = choices.kinds.keys().find(|name| !known.contains(name)) {
        return Err(Error::Unknown { name: name.clone(), known });
    }

    known.extend(methods(pool).map(|method| method.full_name().into()));
    if let Some(name) = choices.turns.iter().chain(&choices.streams).find(|name| !known.contains(name)) {
        return Err(Error::Unknown { name: name.clone(), known });
    }
    Ok(())
}

/// The package and the Rust name of each message and enum that is not nested.
fn type_names(pool: &DescriptorPool) -> BTreeSet<(String, String)> {
    let names = pool.file_descriptor_protos().flat_map(|file| {
        let names = file.message_type.iter().map(|of| of.name()).chain(file.enum_type.iter().map(|of| of.name()));
        names.map(|name| (file.package().into(), type_name(name)))
    });
    names.collect()
}

/// Converts a type name in the same way as prost-build.
fn type_name(name: &str) -> String {
    match name.to_upper_camel_case() {
        name if name == "Self" => name + "_",
        name if name.starts_with(char::is_numeric) => format!("_{name}"),
        name => name,
    }
}

fn methods(pool: &DescriptorPool) -> impl Iterator<Item = MethodDescriptor> {
    pool.services().flat_map(|service| service.methods().collect::<Vec<_>>())
}

fn streams(method: &MethodDescriptor) -> bool {
    method.is_client_streaming() || method.is_server_streaming()
}

/// Returns protoactor-go's `reenterable` option, if its definition is imported.
fn is_reenterable(method: &MethodDescriptor) -> Option<bool> {
    let options = method.options();
    let (_, value) = options.extensions().find(|(option, _)| option.full_name() == "options.method_options")?;
    value.as_message()?.get_field_by_name("reenterable")?.as_bool()
}
