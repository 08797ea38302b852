//! The declarations that the `prost` attributes of Rust types amount to.

use std::collections::{BTreeMap, BTreeSet};

use heck::{ToShoutySnakeCase as _, ToSnakeCase as _};
use quote::ToTokens;
use syn::{Attribute, Data, DeriveInput, Field, Item, LitStr, Type};

use super::Declarations;
use crate::is_test_only;

/// The types that derive a trait of prost.
pub(super) struct Types {
    hand_written: Vec<ProstType>,
    /// The full name of each generated type, by its name.
    generated: BTreeMap<String, String>,
}

struct ProstType {
    package: String,
    definition: DeriveInput,
}

impl Types {
    pub(super) fn new(generated: BTreeMap<String, String>) -> Self {
        Self { hand_written: Vec::new(), generated }
    }

    pub(super) fn add(&mut self, package: &str, items: Vec<Item>) {
        for item in items {
            let definition: DeriveInput = match item {
                Item::Struct(item) => item.into(),
                Item::Enum(item) => item.into(),
                Item::Mod(module) if !module.attrs.iter().any(is_test_only) => {
                    self.add(package, module.content.map(|(_, items)| items).unwrap_or_default());
                    continue;
                }
                _ => continue,
            };
            if ["Message", "Enumeration", "Oneof"].iter().any(|name| derives(&definition, name)) {
                self.hand_written.push(ProstType { package: package.into(), definition });
            }
        }
    }

    pub(super) fn declarations(&self) -> Declarations {
        let mut declarations = Declarations::new();
        for ProstType { package, definition } in &self.hand_written {
            let name = format!("{package}.{}", definition.ident);
            match &definition.data {
                Data::Struct(message) => {
                    let fields = message.fields.iter().flat_map(|field| self.fields(package, field));
                    declarations.extend(fields.map(|field| format!("{name}: {field}")));
                    declarations.insert(name);
                }
                Data::Enum(enumeration) if derives(definition, "Enumeration") => {
                    for variant in &enumeration.variants {
                        let value = format!("{}{}", definition.ident, variant.ident).to_shouty_snake_case();
                        let (_, number) = variant.discriminant.as_ref().unwrap();
                        declarations.insert(format!("{name}: {value} = {}", number.to_token_stream()));
                    }
                }
                // A oneof is part of each message that uses it.
                Data::Enum(_) | Data::Union(_) => {}
            }
        }
        declarations
    }

    /// The protobuf fields for a Rust field: one, or one for each variant of a oneof.
    fn fields(&self, package: &str, field: &Field) -> Vec<String> {
        let name = field.ident.as_ref().unwrap();
        let encoding = Encoding::of(&field.attrs);
        if encoding.kind != "oneof" {
            let value = self.value_type(package, &encoding, &field.ty);
            return vec![format!("{}{value} {name} = {}", encoding.label(), encoding.tags)];
        }

        let oneof = self.find(package, &encoding.argument).unwrap();
        let Data::Enum(data) = &oneof.definition.data else { panic!("{name} is not an enum") };
        let decoded: BTreeSet<_> = encoding.tags.split(',').map(str::trim).collect();
        let mut fields = Vec::new();
        for variant in &data.variants {
            let encoding = Encoding::of(&variant.attrs);
            assert!(decoded.contains(&*encoding.tags), "the `tags` of {name} lack that of {}", variant.ident);
            let value = self.value_type(&oneof.package, &encoding, &variant.fields.iter().next().unwrap().ty);
            let variant = variant.ident.to_string().to_snake_case();
            fields.push(format!("oneof {name}: {value} {variant} = {}", encoding.tags));
        }
        fields
    }

    fn value_type(&self, package: &str, encoding: &Encoding, rust_type: &Type) -> String {
        // The last name in `Option<Box<T>>` or `BTreeMap<K, T>` is that of the message.
        let message = || self.full_name(package, words(rust_type).last().map_or("()", String::as_str));
        match &*encoding.kind {
            "message" => message(),
            "enumeration" => self.full_name(package, &encoding.argument),
            "btree_map" => format!("map<{}>", encoding.argument.replace("message", &message())),
            scalar => scalar.into(),
        }
    }

    fn full_name(&self, package: &str, name: &str) -> String {
        match (name, self.find(package, name)) {
            (_, Some(found)) if found.package == package => format!("{package}.{name}"),
            _ if self.generated.contains_key(name) => self.generated[name].clone(),
            (_, Some(found)) => format!("{}.{name}", found.package),
            ("()", None) => "google.protobuf.Empty".into(),
            ("u64", None) => "google.protobuf.UInt64Value".into(),
            (_, None) => format!("cluster.{name}"),
        }
    }

    /// Prefers a type of the same package. `admin` has its own `StoredCall`, which no other package uses.
    fn find(&self, package: &str, name: &str) -> Option<&ProstType> {
        let candidates = self.hand_written.iter().filter(|candidate| candidate.definition.ident == name);
        candidates.max_by_key(|candidate| (candidate.package == package, candidate.package != "admin"))
    }
}

/// The `prost` attribute of a field or a variant.
#[derive(Default)]
struct Encoding {
    /// The first key, such as `string` or `enumeration`.
    kind: String,
    /// The value of that key, if any.
    argument: String,
    label: String,
    tags: String,
}

impl Encoding {
    fn of(attributes: &[Attribute]) -> Self {
        let mut encoding = Self::default();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("prost")) {
            let parsed = attribute.parse_nested_meta(|meta| {
                let value = match meta.value() {
                    Ok(value) => value.parse::<LitStr>()?.value(),
                    Err(_) => String::new(),
                };
                encoding.set(meta.path.require_ident()?.to_string(), value);
                Ok(())
            });
            parsed.unwrap();
        }
        encoding
    }

    fn set(&mut self, key: String, value: String) {
        match &*key {
            "tag" | "tags" => self.tags = value,
            "optional" | "repeated" | "required" => self.label = key,
            "boxed" => {}
            _ if self.kind.is_empty() => {
                self.kind = key;
                self.argument = value;
            }
            _ => panic!("`{key}` may change the encoding, and is not compared with the schema"),
        }
    }

    /// The schema writes a required message without a label. To prost, a message without a label is optional.
    fn label(&self) -> String {
        match (&*self.kind, &*self.label) {
            ("message", "") => "optional ".into(),
            ("message", "required") | (_, "") => String::new(),
            (_, label) => format!("{label} "),
        }
    }
}

fn derives(definition: &DeriveInput, name: &str) -> bool {
    let derives = definition.attrs.iter().filter(|attribute| attribute.path().is_ident("derive"));
    derives.flat_map(words).any(|word| word == name)
}

fn words(syntax: impl ToTokens) -> Vec<String> {
    let text = syntax.to_token_stream().to_string();
    let words = text.split(|character: char| !character.is_alphanumeric());
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}
