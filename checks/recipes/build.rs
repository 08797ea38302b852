//! Writes each code block of some pages of the book to `PAGE/HEADING-NUMBER.LANGUAGE`, where the tests include it.
//!
//! A block's number counts those of its language under its heading, from 1.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const PAGES: [&str; 5] = ["guide/job-recipes", "guide/jobs", "guide/sending", "guide/tables", "operations/postgres"];

fn main() -> Result<(), Box<dyn Error>> {
    let output = PathBuf::from(env::var("OUT_DIR")?);
    for page in PAGES {
        let source = format!("../../docs/{page}.md");
        println!("cargo::rerun-if-changed={source}");
        write_blocks(&fs::read_to_string(source)?, &output.join(page))?;
    }
    Ok(())
}

fn write_blocks(page: &str, folder: &Path) -> Result<(), Box<dyn Error>> {
    // A block that the page no longer has must not be tested.
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;

    let mut heading = String::new();
    let mut counts = BTreeMap::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
            counts.clear();
        } else if let Some(attributes) = line.strip_prefix("```") {
            let language = attributes.split(',').next().unwrap_or_default();
            let number = counts.entry(language).and_modify(|count| *count += 1).or_insert(1);
            let code = Vec::from_iter(lines.by_ref().take_while(|line| *line != "```"));
            fs::write(folder.join(format!("{heading}-{number}.{language}")), code.join("\n"))?;
        }
    }
    Ok(())
}
