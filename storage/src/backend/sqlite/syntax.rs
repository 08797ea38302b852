//! Splits SQL into statements and finds their parameters, by the rules of SQLite's tokenizer and `sqlite3_complete`.
//!
//! SQLite cannot be used for this: a `PRAGMA` takes effect as soon as it is prepared, and some versions of rusqlite
//! ignore everything after the first statement.

/// The number of leading tokens that identify a statement. `PRAGMA main.name = value` has the most.
const HEAD_TOKENS: usize = 6;

#[derive(Default)]
pub(super) struct ParsedStatement<'a> {
    /// The text without the final semicolon.
    pub(super) text: &'a str,
    /// The position of the text in the script, in bytes.
    pub(super) offset: usize,
    /// The first tokens.
    pub(super) head: Vec<&'a str>,
    /// Each occurrence of a parameter, such as `$1` or `?`.
    pub(super) parameters: Vec<&'a str>,
}

impl ParsedStatement<'_> {
    /// Returns whether the token at this position is one of the keywords.
    pub(super) fn has(&self, position: usize, keywords: &[&str]) -> bool {
        self.head.get(position).is_some_and(|token| keywords.iter().any(|word| word.eq_ignore_ascii_case(token)))
    }

    pub(super) fn creates_temporary_trigger(&self) -> bool {
        self.has(0, &["CREATE"]) && self.has(1, &["TEMP", "TEMPORARY"]) && self.has(2, &["TRIGGER"])
    }

    fn has_trigger_body(&self) -> bool {
        let start = (0..HEAD_TOKENS).take_while(|at| self.has(*at, &["EXPLAIN", "QUERY", "PLAN"])).count();
        let object = if self.has(start + 1, &["TEMP", "TEMPORARY"]) { start + 2 } else { start + 1 };
        self.has(start, &["CREATE"]) && self.has(object, &["TRIGGER"])
    }
}

/// Splits a script into its non-empty statements.
pub(super) fn statements(script: &str) -> Result<Vec<ParsedStatement<'_>>, String> {
    if script.contains('\0') {
        return Err("the SQL contains a NUL character, after which SQLite would ignore it: is it UTF-16?".into());
    }
    // Only a line feed ends a comment, so the first one would hide the rest of a script with CR line ends.
    let hides_a_line = |(_, token): (_, &str)| token.starts_with("--") && token.trim_end().contains('\r');
    if script.contains('\r') && tokens_and_comments(script).any(hides_a_line) {
        return Err("SQLite does not end a comment at a carriage return: save the SQL with LF or CRLF line ends".into());
    }
    Ok(split(script))
}

fn split(script: &str) -> Vec<ParsedStatement<'_>> {
    let mut all = Vec::new();
    let mut current = ParsedStatement::default();
    let mut previous = ["", ""];
    for (offset, token) in tokens(script) {
        // The body of a trigger contains semicolons.
        let ends_body = matches!(previous, [";", last] if last.eq_ignore_ascii_case("END"));
        previous = [previous[1], token];
        if token == ";" && (ends_body || !current.has_trigger_body()) {
            all.push(std::mem::take(&mut current));
            continue;
        }
        if current.head.is_empty() {
            current.offset = offset;
        }
        if current.head.len() < HEAD_TOKENS {
            current.head.push(token);
        }
        if token.starts_with(['?', '$', ':', '@', '#']) {
            current.parameters.push(token);
        }
        current.text = script.get(current.offset..offset + token.len()).unwrap_or_default();
    }
    all.push(current);
    all.retain(|statement| !statement.head.is_empty());
    all
}

/// Returns the tokens with their offsets, skipping whitespace and comments.
fn tokens(script: &str) -> impl Iterator<Item = (usize, &str)> {
    tokens_and_comments(script).filter(|(_, token)| !token.starts_with("--") && !token.starts_with("/*"))
}

fn tokens_and_comments(script: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut rest = script;
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(is_space);
        let offset = script.len() - rest.len();
        let (token, after) = rest.split_at_checked(token_length(rest)?)?;
        rest = after;
        Some((offset, token))
    })
}

/// Returns the length of the first token. A doubled quote splits a literal into two tokens, which is harmless here.
fn token_length(text: &str) -> Option<usize> {
    let after = |start: usize| text.get(start..).unwrap_or_default();
    let through = |start: usize, end: &str| after(start).find(end).map_or(text.len(), |at| start + at + end.len());
    let run = |start: usize, of: fn(char) -> bool| text.len() - after(start).trim_start_matches(of).len();
    Some(match text.chars().next()? {
        '-' if text.starts_with("--") => through(2, "\n"),
        '/' if text.starts_with("/*") => through(2, "*/"),
        '\'' => through(1, "'"),
        '"' => through(1, "\""),
        '`' => through(1, "`"),
        '[' => through(1, "]"),
        '?' => run(1, |it| it.is_ascii_digit()),
        // As in Tcl, a name may contain `::` and end with parentheses.
        '$' | ':' | '@' | '#' => {
            let mut end = run(1, is_in_word);
            while after(end).starts_with("::") {
                end = run(end + 2, is_in_word);
            }
            if after(end).starts_with('(') { through(end, ")") } else { end }
        }
        first if is_in_word(first) => run(0, is_in_word),
        _ => 1,
    })
}

/// Includes the vertical tab, which SQLite skips after other whitespace.
const fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r' | '\u{feff}')
}

const fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '$') || !character.is_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(script: &str) -> Vec<&str> {
        statements(script).unwrap().iter().map(|statement| statement.text).collect()
    }

    #[test]
    fn vertical_tab_is_whitespace() {
        assert_eq!(texts("BEGIN;\n\x0bCOMMIT; \x0b"), ["BEGIN", "COMMIT"]);
    }

    #[test]
    fn explained_trigger_is_one_statement() {
        for start in ["EXPLAIN CREATE", "EXPLAIN QUERY PLAN CREATE TEMP"] {
            let trigger = format!("{start} TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END");
            assert_eq!(texts(&format!("{trigger}; SELECT 2")), [trigger.as_str(), "SELECT 2"]);
        }
    }
}
