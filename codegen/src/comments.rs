//! Converts comments into documentation that contains no doctests and causes no rustdoc warnings.
//!
//! Comments in `.proto` files are not Markdown. Prose is escaped, and a preformatted paragraph (code, a list, a table)
//! becomes a text block. prost-build sees only a marker for each comment, because it would also escape inside blocks.

use prost_types::FileDescriptorProto;

const MARKER: &str = "gristmill-comment-";

/// The lines of each comment, by the number in its marker.
pub(crate) struct Comments(Vec<Vec<String>>);

impl Comments {
    /// Replaces the comments by markers.
    pub(crate) fn take(files: &mut [FileDescriptorProto]) -> Self {
        let mut comments = Vec::new();
        for location in files.iter_mut().flat_map(|file| &mut file.source_code_info).flat_map(|all| &mut all.location) {
            location.leading_detached_comments.clear();
            let texts = [location.leading_comments.take(), location.trailing_comments.take()];
            let paragraphs: Vec<_> = texts.iter().flatten().flat_map(|text| paragraphs(text)).map(render).collect();
            if !paragraphs.is_empty() {
                location.leading_comments = Some(format!("{MARKER}{}", comments.len()));
                comments.push(paragraphs.join(&String::new()));
            }
        }
        Self(comments)
    }

    /// Replaces the markers in generated code by documentation.
    pub(crate) fn restore(&self, code: &str) -> String {
        let documentation = |line: &str| {
            let (before, number) = line.split_once(MARKER)?;
            let lines = self.0.get(number.parse::<usize>().ok()?)?;
            let indent = " ".repeat(before.len() - before.trim_start().len());
            Some(format!("{before}{}", lines.join(&format!("\n{indent}/// "))))
        };
        code.lines().map(|line| documentation(line).unwrap_or_else(|| line.into()) + "\n").collect()
    }
}

/// Splits at blank lines and around fenced code, and removes the common indentation.
fn paragraphs(text: &str) -> Vec<Vec<String>> {
    // rustc rejects carriage returns and bidirectional control characters in comments.
    let is_refused = |c| matches!(c, '\r' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let text = text.replace('\t', "    ").replace(is_refused, "");
    // Strip the remainder of `/**` and `///`.
    let text = text.strip_prefix("*\n").unwrap_or(&text);
    let slash = usize::from(text.lines().all(|line| line.starts_with('/')));
    let lines = text.lines().map(|line| line.get(slash..).unwrap_or(line).trim_end());
    let indent = lines.clone().filter_map(|line| line.find(|c| c != ' ')).min().unwrap_or(0);

    let mut paragraphs = Vec::new();
    let mut paragraph = Vec::new();
    let mut is_fenced = false;
    for line in lines.map(|line| line.get(indent..).unwrap_or_default()) {
        let is_fence = line.trim_start().strip_prefix("```").is_some_and(|rest| !rest.contains([' ', '`']));
        if is_fence || (line.is_empty() && !is_fenced) {
            is_fenced ^= is_fence;
            paragraphs.push(std::mem::take(&mut paragraph));
        } else {
            paragraph.push(if is_fenced { format!("  {line}") } else { line.into() });
        }
    }
    paragraphs.push(paragraph);
    paragraphs.retain(|paragraph| !paragraph.is_empty());
    paragraphs
}

fn render(lines: Vec<String>) -> Vec<String> {
    if !lines.iter().any(|line| has_layout(line)) {
        return lines.iter().map(|line| escape(line)).collect();
    }
    let longest = lines.iter().flat_map(|line| line.split(|c| c != '`')).map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest.max(2) + 1);
    [vec![format!("{fence}text")], lines, vec![fence]].concat()
}

fn has_layout(line: &str) -> bool {
    let is_numbered = line.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with(['.', ')']);
    is_numbered || line.starts_with([' ', '-', '+', '*', '#', '>', '|', '=', '~', '{'])
}

/// Escapes Markdown, except in code spans that close on the same line.
fn escape(line: &str) -> String {
    let prose = |text: &str| text.split(' ').map(escape_word).collect::<Vec<_>>().join(" ");
    if line.contains("``") || line.matches('`').count() % 2 == 1 {
        return prose(line);
    }
    let parts = line.split('`').enumerate();
    parts.map(|(index, part)| if index % 2 == 1 { format!("`{part}`") } else { prose(part) }).collect()
}

fn escape_word(word: &str) -> String {
    if let Some(start) = ["http://", "https://"].iter().filter_map(|scheme| word.find(scheme)).min() {
        let (before, rest) = word.split_at(start);
        let address = rest.split(['<', '>', ')', ']', '"', '`']).next().unwrap_or(rest);
        let (address, after) = rest.split_at(address.trim_end_matches(['.', ',', ';', ':']).len());
        return format!("{}<{address}>{}", escape_word(before), escape_word(after));
    }

    let mut escaped = String::new();
    for character in word.chars() {
        if "\\[]<>`*".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
