//! Parses the arguments of `#[grain(…)]` on an `impl` block, and of `#[call(…)]` on its methods.

use proc_macro2::Span;
use quote::ToTokens as _;
use syn::parse::{Parse, ParseStream};
use syn::{Attribute, Error, Ident, LitInt, LitStr, Result, Token, Type};

use super::hook::Hook;

const KNOWN: &str = "#[grain] takes `kind = \"name\"`, `client = Name`, `name_type = Type`, `memory`, `movable`, \
                     `schema = 1`, `reads_schema = 2`, `contract`, `writes_prost = Message` and \
                     `reads_prost = Message`";

/// The options that concern the stored state.
const OF_STORAGE: [&str; 4] = ["schema", "reads_schema", "writes_prost", "reads_prost"];

pub(super) struct Options {
    pub(super) kind: Option<String>,
    pub(super) client: Option<Ident>,
    /// `None` for `String`.
    pub(super) name_type: Option<Type>,
    pub(super) memory: bool,
    pub(super) movable: bool,
    pub(super) schema: u32,
    pub(super) reads_schema: u32,
    /// The span of the option, if it is set.
    pub(super) contract: Option<Span>,
    /// `reads_prost` or `writes_prost`, and the message of the trait grain's state.
    pub(super) prost: Option<(Ident, Type)>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            kind: None,
            client: None,
            name_type: None,
            memory: false,
            movable: false,
            schema: 1,
            reads_schema: 1,
            contract: None,
            prost: None,
        }
    }
}

impl Parse for Options {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut options = Self::default();
        let mut seen = Vec::<Ident>::new();
        let mut reads_schema = None;
        while !input.is_empty() {
            let is_bare_kind = input.peek(LitStr);
            let key = if is_bare_kind { Ident::new("kind", input.span()) } else { input.parse()? };
            let value = || if is_bare_kind { Ok(input) } else { input.parse::<Token![=]>().map(|_| input) };
            match &*key.to_string() {
                _ if seen.contains(&key) => return Err(Error::new(key.span(), format!("`{key}` is set twice"))),
                "kind" => options.kind = Some(value()?.parse::<LitStr>()?.value()),
                "client" => options.client = Some(value()?.parse()?),
                "name_type" => options.name_type = Some(value()?.parse()?),
                "memory" => options.memory = true,
                "movable" => options.movable = true,
                "schema" => options.schema = schema(value()?)?,
                "reads_schema" => reads_schema = Some((schema(value()?)?, key.span())),
                "contract" => options.contract = Some(key.span()),
                "reads_prost" | "writes_prost" if options.prost.is_some() => {
                    return Err(Error::new(key.span(), "`writes_prost` also reads prost: set only one of the two"));
                }
                "reads_prost" | "writes_prost" => options.prost = Some((key.clone(), value()?.parse()?)),
                "write_behind" => {
                    return Err(Error::new(key.span(), "put `#[call(write_behind)]` on each such method"));
                }
                "singleton" | "local" => {
                    return Err(Error::new(key.span(), format!("this is a setting of the kind: use `Kind::{key}`")));
                }
                _ => return Err(Error::new(key.span(), KNOWN)),
            }
            seen.push(key);
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }

        if let Some(key) = seen.iter().find(|key| options.memory && OF_STORAGE.iter().any(|name| *key == name)) {
            return Err(Error::new(key.span(), format!("a `memory` grain stores no state: remove `{key}`")));
        }
        if let Some(key) = seen.iter().find(|key| *key == "movable" && !options.memory) {
            let problem = "a stored state already survives a move: remove `movable`, or add `memory` to store nothing";
            return Err(Error::new(key.span(), problem));
        }
        options.reads_schema = match reads_schema {
            Some((reads, span)) if reads < options.schema => {
                return Err(Error::new(span, "`reads_schema` must be at least `schema`"));
            }
            reads => reads.map_or(options.schema, |(reads, _)| reads),
        };
        Ok(options)
    }
}

/// The options of a method.
#[derive(Default)]
pub(super) struct CallOptions {
    /// Its name on the wire.
    pub(super) name: Option<String>,
    /// The name is that of a trait grain's method.
    pub(super) is_prost: bool,
    pub(super) is_self_only: bool,
    pub(super) is_subscriber: bool,
    pub(super) is_write_behind: bool,
    pub(super) is_job_limit: bool,
    pub(super) hook: Option<Hook>,
}

impl CallOptions {
    pub(super) fn parse(attributes: &[Attribute]) -> Result<Self> {
        let mut options = Self::default();
        for attribute in attributes {
            attribute.parse_nested_meta(|meta| {
                match &*meta.path.to_token_stream().to_string() {
                    key @ ("idempotent" | "one_way") => {
                        return Err(
                            meta.error(format!("this is an option of the caller: write `client.method().{key}()`"))
                        );
                    }
                    key @ ("name" | "prost") if options.name.is_none() => {
                        let name: LitStr = meta.value()?.parse()?;
                        if !name.value().starts_with(|first: char| first.is_alphabetic() || first == '_') {
                            return Err(Error::new(name.span(), "the name of a method begins with a letter"));
                        }
                        options.name = Some(name.value());
                        options.is_prost = key == "prost";
                    }
                    "self_only" => options.is_self_only = true,
                    "job_limit" => options.is_job_limit = true,
                    "subscriber" => options.is_subscriber = true,
                    "write_behind" if meta.input.peek(Token![=]) => {
                        return Err(meta.error("`write_behind` takes no value: set `Kind::write_behind_delay`"));
                    }
                    "write_behind" => options.is_write_behind = true,
                    "on_activate" | "on_deactivate" if options.hook.is_some() => {
                        return Err(meta.error("a method is either `on_activate` or `on_deactivate`"));
                    }
                    "on_activate" => options.hook = Some(Hook::Activate),
                    "on_deactivate" => options.hook = Some(Hook::Deactivate),
                    _ => {
                        return Err(meta.error(
                            "expected either `name = \"method\"` or `prost = \"method\"`, `self_only`, `subscriber`, \
                             `write_behind`, `job_limit`, `on_activate` or `on_deactivate`",
                        ));
                    }
                }
                options.conflict().map_or(Ok(()), |problem| Err(meta.error(problem)))
            })?;
        }
        Ok(options)
    }

    fn conflict(&self) -> Option<String> {
        if self.is_subscriber && (self.is_self_only || self.is_prost) {
            return Some("a `subscriber` is called by its topic, so it cannot be `self_only` or `prost`".into());
        }
        let is_call = self.name.is_some() || self.is_self_only || self.is_subscriber;
        if self.is_job_limit && (is_call || self.is_write_behind || self.hook.is_some()) {
            return Some("`job_limit` has no caller, and no other option".into());
        }
        let hook = self.hook.filter(|_| is_call)?;
        Some(format!("`{hook}` has no caller, so its only other option is `write_behind`"))
    }
}

fn schema(input: ParseStream<'_>) -> Result<u32> {
    let literal: LitInt = input.parse()?;
    literal
        .base10_parse()
        .ok()
        .filter(|schema| *schema > 0)
        .ok_or_else(|| Error::new(literal.span(), "a schema is 1 or more"))
}
