#![allow(dead_code, unreachable_patterns)]

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Derived;

#[gristmill::value]
struct WithDerivedField {
    items: Vec<Derived>,
    //^ `Derived` cannot be a field | replace its derives
}

#[gristmill::value]
#[serde(untagged)]
//^ does not support `untagged` | derive `Serialize` and `Deserialize` instead
enum Untagged {
    Email(String),
    Phone(String),
}

#[gristmill::value]
struct Skipped {
    #[cfg_attr(all(), serde(default, skip))]
    //^ does not support `skip`
    cache: u8,
}

#[gristmill::value]
enum WithinVariant {
    Paid(#[serde(deserialize_with = "u8::deserialize")] u8),
    //^ does not support `deserialize_with`
}

#[gristmill::value]
struct OneDirection {
    #[serde(rename(serialize = "euros"))]
    //^ does not support `rename` with a name for each direction
    cents: Option<u8>,
}

#[gristmill::value]
struct Renamed {
    #[serde(rename = "b")]
    a: u8,
    #[serde(alias = "c")]
    r#d: u8,
    r#c: u8,
    //^ `r#c` and `r#d` may have the same name
}

#[gristmill::value]
#[serde(rename_all = "lowercase")]
enum Converted {
    SignUp,
    Signup,
    //^ `Signup` and `SignUp` may have the same name
}

#[gristmill::value]
#[serde(rename_all = "snake_case")]
enum Stated {
    #[serde(rename = "sign_up")]
    SignUp,
    #[serde(rename = "signup")]
    Signup,
}

#[gristmill::value]
#[derive(Default)]
#[serde(default)]
struct DefaultOfContainer {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    own: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inherited: Option<u8>,
    //^ be `None` if it is missing
}

#[gristmill::value]
struct DefaultOfFunction {
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    limit: Option<u8>,
    //^ be `None` if it is missing
}

#[gristmill::value]
struct Positional(#[serde(default, skip_serializing_if = "Option::is_none")] Option<u8>);
//^ must have a name

#[gristmill::value]
struct Dereferenced {
    #[serde(skip_serializing_if = "Option::is_none")]
    boxed: Box<Option<u8>>,
    //^ only an `Option`
}

#[gristmill::value]
struct OtherCondition {
    #[serde(default, skip_serializing_if = "Option::is_some")]
    //^ another condition than `Option::is_none`
    limit: Option<u8>,
}

#[gristmill::value]
#[serde(rename = "$serde_json::private::RawValue")]
//^ does not support this name
struct Raw(String);

#[gristmill::value]
struct Tree {
    children: Vec<Tree>,
    //^ cannot contain itself
}

mod other {
    #[gristmill::value]
    pub struct Id(u8);
}

#[gristmill::value]
struct Id(other::Id);

#[gristmill::value]
#[derive(Clone, Serialize)]
//^ derives this trait: remove it here
struct Twice;

#[gristmill::value(strict)]
//^ takes no options
struct WithOption;

#[gristmill::value]
//^ on a struct or an enum
fn function() {}

#[serde_with::serde_as]
//^ does not support `with` | derive `Serialize` and `Deserialize` instead
#[gristmill::value]
struct ConvertedByMacro(#[serde_as(as = "serde_with::DurationSeconds")] std::time::Duration);
