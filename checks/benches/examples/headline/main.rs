//! Measures the figures of the documentation, and writes them into `docs/performance.md`, its charts and the README.
//!
//! `.ci/performance` builds the other systems, and then starts this program. It is an example so that `cargo bench`
//! does not run everything twice.
//!
//! The arguments are names of [runs](runs::ALL); without any, everything runs. Each run replaces its file in the folder
//! `RESULTS`, which the script names after the measured source code. The pages change only if those files have
//! all their figures, from one machine. The run `curve` writes its chart itself.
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

use std::path::{Path, PathBuf};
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
        return ExitCode::FAILURE;
    }
    for page in &pages {
        write(&page.path, &page.text);
    }
    write(&workspace().join("docs/performance.svg"), &chart::svg(&comparisons::all(), &results));
    ExitCode::SUCCESS
}

/// Each file begins with the setup, so that the results of another machine are ignored.
fn measure(setup: &str, names: &[String]) -> Results {
    let runs = runs::select(runs::ALL, names);
    runs::build(&runs, workspace());
    let folder = PathBuf::from(env::var_os("RESULTS").expect(".ci/performance sets RESULTS"));
    for run in runs {
        write(&folder.join(run.name), &format!("{setup}\n{}", run.execute(workspace())));
    }
    let files = runs::ALL.iter().filter_map(|run| fs::read_to_string(folder.join(run.name)).ok());
    Results::parse(&String::from_iter(files.filter(|lines| lines.starts_with(setup))))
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
