//! Lets `jsonschema` read a [`Value`] in place. Each default method that would build a tree of it is overridden.

use std::borrow::Cow;
use std::sync::OnceLock;

use jsonschema::JsonType;
use jsonschema::json::{self, NodeIdentity};
use jsonschema_value::LazyInstance;
use serde_json::Number;

use super::document::{Array, Document, Indexed, Items, Members, Object, Value};
use super::equality;
use super::value::Edited;

pub(super) type Validator = jsonschema::Validator<Indexed>;

impl json::Json for Indexed {
    type Node<'a> = Value<'a>;
    type PreparedKey = String;
    type StringBuffer = ();

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>((): &mut (), string: &str, f: impl FnOnce(Value<'_>) -> T) -> T {
        f(Value::String(string))
    }
}

impl<'a> json::Node<'a, Indexed> for Value<'a> {
    type Object = Object<'a>;
    type Array = Array<'a>;
    type Number = Number;

    fn as_object(&self) -> Option<Object<'a>> {
        Value::as_object(*self)
    }

    fn as_array(&self) -> Option<Array<'a>> {
        Value::as_array(*self)
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        self.as_str().map(Cow::Borrowed)
    }

    fn as_number(&self) -> Option<Number> {
        self.to_number()
    }

    fn as_boolean(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    fn is_null(&self) -> bool {
        Value::is_null(*self)
    }

    fn is_number(&self) -> bool {
        Value::is_number(*self)
    }

    fn json_type(&self) -> JsonType {
        match self {
            Self::Null => JsonType::Null,
            Self::Bool(_) => JsonType::Boolean,
            Self::Number(_) => JsonType::Number,
            Self::String(_) => JsonType::String,
            Self::Array(_) => JsonType::Array,
            Self::Object(_) => JsonType::Object,
        }
    }

    fn equals_value(&self, expected: &serde_json::Value) -> bool {
        equality::is_constant(*self, expected)
    }

    fn to_value(&self) -> Cow<'a, serde_json::Value> {
        Cow::Owned(to_tree(*self))
    }

    /// Each error refers to the invalid value, but a violation does not quote it.
    fn lazy_value(&self) -> LazyInstance<'a> {
        let source = match self {
            Self::Array(items) => items.source(),
            Self::Object(members) => members.source(),
            _ => return LazyInstance::Ready(self.to_value()),
        };
        let make = |source: &[u8], _| {
            Document::read(&String::from_utf8_lossy(source)).map(|it| to_tree(it.root())).unwrap_or_default()
        };
        LazyInstance::Deferred { bytes: source.as_bytes(), tag: 0, make, cell: OnceLock::new() }
    }

    /// It ends a cycle of `$ref`. Equal literals can share an identity, because neither contains the other.
    fn identity(&self) -> Option<NodeIdentity> {
        let address = match *self {
            Self::Null => 0,
            Self::Bool(value) => value.into(),
            Self::Number(text) | Self::String(text) => text.as_ptr().addr(),
            Self::Array(items) => items.source().as_ptr().addr(),
            Self::Object(members) => members.source().as_ptr().addr(),
        };
        Some(NodeIdentity::tagged(address, self.json_type() as u32))
    }
}

impl<'a> json::Object<'a, Indexed> for Object<'a> {
    type Node = Value<'a>;
    type MemberName = &'a str;
    type MembersIter = Members<'a>;

    fn len(&self) -> usize {
        Object::len(*self)
    }

    fn get(&self, key: &String) -> Option<Value<'a>> {
        Object::get(*self, key)
    }

    fn members(&self) -> Members<'a> {
        self.iter()
    }
}

impl<'a> json::Array<'a, Indexed> for Array<'a> {
    type Node = Value<'a>;
    type ElementsIter = Items<'a>;

    fn len(&self) -> usize {
        self.iter().count()
    }

    fn elements(&self) -> Items<'a> {
        self.iter()
    }

    fn is_unique(&self) -> bool {
        equality::are_unique(*self)
    }
}

fn to_tree(value: Value<'_>) -> serde_json::Value {
    serde_json::to_value(Edited { value, replacement: None }).unwrap_or_default()
}
