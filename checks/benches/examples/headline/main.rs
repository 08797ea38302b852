//! Measures the figures of the documentation, and writes them into `docs/performance.md`, its charts and the README.
//!
//! `.ci/performance` builds the other systems, and then starts this program. It is an example so that `cargo bench`
//! does not run everything twice.
//!
//! The arguments are names of [runs](runs::ALL). Their results are added to those of earlier runs, which are in
//! `target/performance/results.tsv`. Without arguments, that file is replaced and everything runs. The pages change
//! only if the file has all their figures, from one version on one machine. The run `curve` writes its chart itself.
//!
//! If `RELEASED` is the workspace of a release, the program [compares](release) the working tree with that instead.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // reports by failing

mod chart;
mod comparisons;
mod machine;
mod page;
mod release;
mod results;
mod runs;
mod tables;

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use crate::page::Page;
use crate::results::Results;
use crate::runs::workspace;

fn main() -> ExitCode {
    let names = Vec::from_iter(env::args().skip(1));
    if let Some(released) = env::var_os("RELEASED") {
        release::compare(Path::new(&released), &names);
        return ExitCode::SUCCESS;
    }

    let setup = machine::describe();
    // A page that lacks a marker fails here, and not after an hour.
    pages(&setup, &Results::parse(""));
    let results = measure(&setup, &names);
    let pages = pages(&setup, &results);
    let missing = Vec::from_iter(pages.iter().flat_map(|page| &page.missing));
    if let Some(first) = missing.first() {
        eprintln!("the pages are unchanged, because {} figures are missing, such as {first}", missing.len());
        return if names.is_empty() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
    }
    for page in &pages {
        write(&page.path, &page.text);
    }
    write(&workspace().join("docs/performance.svg"), &chart::svg(&comparisons::all(), &results));
    ExitCode::SUCCESS
}

/// The file of the results begins with the setup, so that those of another version or machine are discarded.
fn measure(setup: &str, names: &[String]) -> Results {
    let runs = runs::select(runs::ALL, names);
    runs::build(&runs, workspace());
    let file = workspace().join("target/performance/results.tsv");
    let earlier = fs::read_to_string(&file).ok().filter(|lines| !names.is_empty() && lines.starts_with(setup));
    let mut lines = earlier.unwrap_or_else(|| format!("{setup}\n"));
    for run in runs {
        lines += &run.execute(workspace());
        // After each run, so that an interruption loses only one.
        write(&file, &lines);
    }
    Results::parse(&lines)
}

fn pages(setup: &str, results: &Results) -> [Page; 2] {
    let mut performance = Page::read("docs/performance.md");
    performance.replace("setup", setup);
    for table in tables::of_performance() {
        performance.fill(&table, results);
    }
    let mut readme = Page::read("README.md");
    for table in tables::of_readme() {
        readme.fill(&table, results);
    }
    [performance, readme]
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    eprintln!("wrote {}", path.display());
}
