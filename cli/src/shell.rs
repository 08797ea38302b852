//! Writes arguments that can be pasted into a shell.

use serde_json::Value;

use crate::format::text;
use crate::output::needs_escape;

/// Returns the arguments that select the grain with this `kind` and `name`.
pub(crate) fn grain(grain: &Value) -> String {
    match (grain["kind"].as_str(), grain["name"].as_str()) {
        (Some(kind), Some(name)) if kind.contains('/') || kind.starts_with('-') => {
            format!("--kind {} --name {}", quoted(kind), quoted(name))
        }
        (Some(kind), Some(name)) => quoted(&format!("{kind}/{name}")),
        _ => text(&Value::Null),
    }
}

/// Returns the options for a filter of the API, whose parameters have the same names.
pub(crate) fn filter(filter: &Value) -> String {
    // A parameter of a newer server is kept, since the command would select more calls without it.
    let mut options = Vec::from_iter(filter.as_object().into_iter().flat_map(|it| it.keys().map(String::as_str)));
    options.sort_by_key(|name| ["status", "job", "kind", "name", "method"].iter().take_while(|it| *it != name).count());
    let options = options.into_iter().filter(|name| !filter[name].is_null() && filter[name] != "");
    options
        .map(|name| format!("{} {}", quoted(&format!("--{name}")), quoted(&text(&filter[name]))))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Quotes a word. Characters that must not reach the terminal need the form `$'…'` of bash, zsh and POSIX.1-2024.
pub(crate) fn quoted(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|it| it.is_alphanumeric() || "/-_.:@+".contains(it)) {
        return word.into();
    }
    if !word.contains(needs_escape) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let escape = |it: char| match it {
        '\n' => r"\n".into(),
        '\\' | '\'' => format!(r"\{it}"),
        // Octal bytes have a fixed length, and do not depend on the locale.
        _ if needs_escape(it) || it == '!' => it.to_string().bytes().map(|byte| format!(r"\{byte:03o}")).collect(),
        _ => it.to_string(),
    };
    format!("$'{}'", word.chars().map(escape).collect::<String>())
}
