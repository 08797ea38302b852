//! A Markdown page with generated parts, each between the lines `<!-- measured: NAME -->` and `<!-- end -->`.

use std::fs;
use std::path::PathBuf;

use crate::results::{Key, Results, Value};
use crate::runs::workspace;
use crate::tables::{Cell, Table};

pub(crate) struct Page {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    /// The figures that its tables need, and the results lack.
    pub(crate) missing: Vec<Key>,
}

impl Page {
    /// The path is relative to the workspace.
    pub(crate) fn read(path: &str) -> Self {
        let path = workspace().join(path);
        Self { text: fs::read_to_string(&path).unwrap(), path, missing: Vec::new() }
    }

    pub(crate) fn replace(&mut self, name: &str, content: &str) {
        let marker = format!("<!-- measured: {name} -->\n");
        let start = self.text.find(&marker).unwrap_or_else(|| panic!("{} lacks {marker}", self.path.display()));
        let start = start + marker.len();
        let length = self.text[start..].find("<!-- end -->").expect("each generated part has an end");
        // Without the empty lines, Markdown would take the table for a part of the comment's HTML block.
        self.text.replace_range(start..start + length, &format!("\n{content}\n\n"));
    }

    pub(crate) fn fill(&mut self, table: &Table, results: &Results) {
        let columns = table.headings.len();
        let mut lines = vec![table.headings.join(" | "), vec!["---"; columns].join(" | ")];
        for row in &table.rows {
            let mut cells = Vec::from_iter(row.iter().map(|cell| self.cell(cell, results)));
            cells.resize(columns, String::new());
            lines.push(cells.join(" | "));
        }
        let lines = Vec::from_iter(lines.iter().map(|line| format!("| {line} |").replace("  ", " ")));
        self.replace(table.name, &lines.join("\n"));
    }

    fn cell(&mut self, cell: &Cell, results: &Results) -> String {
        let (key, format): (_, fn(&Value) -> String) = match cell {
            Cell::Text(text) => return text.clone(),
            Cell::Median(key) => (key, Value::median_text),
            Cell::Range(key) => (key, Value::range_text),
        };
        results.get(key).map(format).unwrap_or_else(|| {
            self.missing.push(key.clone());
            String::new()
        })
    }
}
