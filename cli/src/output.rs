//! Prints lines, tables and JSON. Grain names and error messages are untrusted input, so all text is escaped here: it
//! cannot control the terminal, start a new line or change the text direction.

use std::io::{ErrorKind, IsTerminal as _, Write as _, stderr, stdout};

use serde_json::Value;

use crate::error::CommandError;

/// A text style. The discriminant is its ANSI SGR parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain = 0,
    Heading = 1,
    Bad = 31,
    Healthy = 32,
    Warning = 33,
}

/// A column's heading and alignment.
#[derive(Clone, Copy)]
pub(crate) enum Column {
    Left(&'static str),
    Right(&'static str),
}

/// Standard output.
pub(crate) struct Output {
    is_json: bool,
    is_closed: bool,
}

/// A buffer of human-readable output.
pub(crate) struct TextBuffer {
    text: String,
    has_colours: bool,
}

/// Prints a line to standard error.
pub(crate) fn print_stderr(text: &str) {
    let _ = writeln!(stderr(), "{}", escape(text));
}

/// Prints a document as text to standard error.
pub(crate) fn render_stderr(document: &Value, render: fn(&mut TextBuffer, &Value)) {
    let mut buffer = TextBuffer { text: String::new(), has_colours: false };
    render(&mut buffer, document);
    let _ = stderr().write_all(buffer.text.as_bytes());
}

/// Whether a character could control the terminal, start a line or change the text direction.
pub(crate) fn needs_escape(it: char) -> bool {
    it.is_control()
        || matches!(it, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

impl Output {
    pub(crate) const fn new(is_json: bool) -> Self {
        Self { is_json, is_closed: false }
    }

    pub(crate) const fn is_json(&self) -> bool {
        self.is_json
    }

    pub(crate) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Prints a document as one line of JSON, or as text using `render`. A broken pipe is not an error, so that the
    /// exit code keeps its meaning.
    pub(crate) fn print(
        &mut self,
        document: &Value,
        render: impl Fn(&mut TextBuffer, &Value),
    ) -> Result<(), CommandError> {
        let mut buffer = TextBuffer { text: String::new(), has_colours: has_colours() };
        if self.is_json {
            buffer.line(Style::Plain, &document.to_string());
        } else {
            render(&mut buffer, document);
        }
        match stdout().write_all(buffer.text.as_bytes()) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => self.is_closed = true,
            written => written.map_err(CommandError::Output)?,
        }
        Ok(())
    }
}

impl TextBuffer {
    pub(crate) fn line(&mut self, style: Style, text: &str) {
        let text = escape(text.trim_end_matches(' '));
        if self.has_colours && style != Style::Plain {
            self.text += &format!("\x1b[{}m{text}\x1b[0m", style as u8);
        } else {
            self.text += &text;
        }
        self.text.push('\n');
    }

    /// Adds a line, preceded by a blank one.
    pub(crate) fn paragraph(&mut self, style: Style, text: &str) {
        if !self.text.is_empty() {
            self.text.push('\n');
        }
        self.line(style, text);
    }

    /// Adds a table, unless it has no rows.
    pub(crate) fn table<const N: usize>(
        &mut self,
        columns: [Column; N],
        rows: impl Iterator<Item = (Style, [String; N])>,
    ) {
        let rows: Vec<_> = rows.map(|(style, cells)| (style, cells.map(|cell| escape(&cell)))).collect();
        if rows.is_empty() {
            return;
        }

        let headings = columns.map(|(Column::Left(heading) | Column::Right(heading))| heading.to_owned());
        let mut widths = headings.each_ref().map(String::len);
        for (_, cells) in &rows {
            for (width, cell) in widths.iter_mut().zip(cells) {
                *width = cell.chars().count().max(*width);
            }
        }

        let align = |cells: &[String; N]| -> String {
            let cells = cells.iter().zip(widths).zip(columns).map(|((cell, width), column)| {
                let padding = " ".repeat(width - cell.chars().count());
                match column {
                    Column::Left(_) => format!("{cell}{padding}  "),
                    Column::Right(_) => format!("{padding}{cell}  "),
                }
            });
            cells.collect()
        };
        self.paragraph(Style::Heading, &align(&headings));
        for (style, cells) in &rows {
            self.line(*style, &align(cells));
        }
    }
}

fn has_colours() -> bool {
    stdout().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
        && std::env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

/// Uses JSON escape sequences, so that escaping a compact JSON document does not change its value.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for it in text.chars() {
        match it {
            '\n' => escaped += "\\n",
            _ if needs_escape(it) => escaped += &format!("\\u{:04x}", u32::from(it)),
            _ => escaped.push(it),
        }
    }
    escaped
}
