//! Finds the names in a statement, following "Lexical Structure" in the PostgreSQL manual.

use std::collections::BTreeSet;

use crate::sql::{Sql, SqlValue};

/// Any other statement is run only for the side effects of its functions.
const VERBS: [&str; 5] = ["INSERT", "UPDATE", "DELETE", "MERGE", "WITH"];

/// Keywords and system columns whose value depends on the transaction.
const PER_TRANSACTION: [&str; 8] =
    ["current_time", "current_timestamp", "localtime", "localtimestamp", "xmin", "xmax", "cmin", "cmax"];

/// The identifiers and keywords of a statement. It is not parsed, so each may name a table, a function or a type.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Returns `None` if the statement needs a transaction of its own, whatever the catalog says.
    pub(super) fn of(sql: &Sql) -> Option<Self> {
        let changes_rows = VERBS.iter().any(|verb| verb.eq_ignore_ascii_case(sql.verb()));
        let binds_now = sql.values().iter().any(|value| matches!(value, SqlValue::Text(text) if is_now(text)));
        if !changes_rows || binds_now {
            return None;
        }
        let mut names = Self(BTreeSet::new());
        let mut rest = sql.text();
        while !rest.is_empty() {
            rest = names.read_token(rest)?;
        }
        (!names.has_any(&PER_TRANSACTION)).then_some(names)
    }

    pub(super) fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.0.contains(*name))
    }

    /// Separates the names by double quotes, which none of them contains.
    pub(super) fn joined(&self) -> String {
        Vec::from_iter(self.0.iter().map(String::as_str)).join("\"")
    }

    /// Returns the text after the first token, or `None` for `'now'` and for rare syntax that could hide a name.
    fn read_token<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let mut characters = text.chars();
        let first = characters.next()?;
        let rest = characters.as_str();
        match first {
            '-' if rest.starts_with('-') => Some(rest.trim_start_matches(|it| it != '\n' && it != '\r')),
            '/' if rest.starts_with('*') => {
                let (comment, rest) = rest.get(1..)?.split_once("*/")?;
                (!comment.contains("/*") && !comment.ends_with('/')).then_some(rest)
            }
            '\'' => {
                let (literal, rest) = rest.split_once('\'')?;
                (!literal.ends_with('\\') && !is_now(literal)).then_some(rest)
            }
            '$' if !rest.starts_with(|it: char| it.is_ascii_digit()) => {
                let (delimiter, rest) = text.split_at_checked(rest.find('$')? + 2)?;
                let (literal, rest) = rest.split_once(delimiter)?;
                (!is_now(literal)).then_some(rest)
            }
            'u' | 'U' if rest.starts_with("&\"") => None,
            '"' => {
                let (name, rest) = rest.split_once('"')?;
                self.0.insert(name.into());
                (!rest.starts_with('"')).then_some(rest)
            }
            _ if is_letter(first) => {
                let end = text.find(|it: char| !is_letter(it) && !it.is_ascii_digit() && it != '$');
                let (name, rest) = text.split_at_checked(end.unwrap_or(text.len()))?;
                self.0.insert(name.to_ascii_lowercase());
                Some(rest)
            }
            _ => Some(rest),
        }
    }
}

const fn is_letter(character: char) -> bool {
    character.is_ascii_alphabetic() || character == '_' || !character.is_ascii()
}

/// As a time or a bound of a range, this text means the start of the transaction.
fn is_now(text: &str) -> bool {
    text.splitn(2, ',').any(|bound| bound.trim_matches([' ', '"', '(', ')', '[', ']']).eq_ignore_ascii_case("now"))
}
