//! Checks that the mixed workload and the other explorations find defects in the real code. `.ci/defects` starts it.
//!
//! It plants all defects in one copy of the source, each behind a switch, so that one build is enough.

mod explorations;
mod plant;
mod table;
mod workload;

use std::path::Path;
use std::process::ExitCode;
use std::{env, io};

use self::plant::all_defects;
use self::table::Defect;
use self::workload::Workload;

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let result = match arguments.split_first() {
        Some((folder, names)) => run(Path::new(folder), names),
        None => Err(io::Error::other("usage: defects FOLDER [NAME…]")),
    };
    if let Err(error) = result {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(folder: &Path, names: &[String]) -> io::Result<()> {
    let defects = select(names)?;
    plant::copy_with_defects(folder)?;
    let workload = Workload::build(folder)?;

    let mut survivors = Vec::new();
    for defect in defects {
        let Defect { name, rule, .. } = defect;
        let names_test = explorations::DEFECTS.iter().any(|it| it.name == *name);
        let found = if names_test { workload.fails_its_test(defect)?.then_some(0) } else { workload.find(defect)? };
        let Some(seed) = found else {
            println!("{name:<19} {rule:<42} SURVIVES");
            survivors.push(*name);
            continue;
        };
        println!("{name:<19} {rule:<42} seed {seed}");
    }
    if survivors.is_empty() { Ok(()) } else { Err(io::Error::other(format!("not found: {}", survivors.join(" ")))) }
}

fn select(names: &[String]) -> io::Result<Vec<&'static Defect>> {
    if names.is_empty() {
        return Ok(all_defects().collect());
    }
    let find = |name: &String| {
        let defect = all_defects().find(|defect| defect.name == name);
        defect.ok_or_else(|| io::Error::other(format!("no defect is named {name}")))
    };
    names.iter().map(find).collect()
}
