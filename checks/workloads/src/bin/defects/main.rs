//! Checks that the mixed workload and the other explorations find defects in the real code. `.ci/defects` starts it.
//!
//! It plants all defects in one copy of the source, each behind a switch, so that one build is enough.

mod atomic;
mod explorations;
mod liveness;
mod plant;
mod table;
mod workload;

use std::path::Path;
use std::process::ExitCode;
use std::{env, io};

use self::plant::all_defects;
use self::table::Defect;
use self::workload::{Profile, Workload};

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let result = match arguments.as_slice() {
        [folder, flag, names @ ..] if flag == "--unoptimized" => run(Path::new(folder), Profile::Test, names),
        [folder, names @ ..] => run(Path::new(folder), Profile::Simulation, names),
        [] => Err(io::Error::other("usage: defects FOLDER [--unoptimized] [NAME…]")),
    };
    if let Err(error) = result {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(folder: &Path, profile: Profile, names: &[String]) -> io::Result<()> {
    let defects = select(names)?;
    plant::copy_with_defects(folder)?;
    let workload = Workload::build(folder, profile, &defects)?;

    let mut failures = Vec::new();
    for defect in defects {
        let Defect { name, rule, .. } = defect;
        let result = workload.find(defect);
        let outcome = match &result {
            Ok(Some(seed)) => format!("seed {seed}"),
            Ok(None) => "SURVIVES".into(),
            Err(error) => format!("FAILED: {error}"),
        };
        println!("{name:<19} {rule:<42} {outcome}");
        if !matches!(result, Ok(Some(_))) {
            failures.push(*name);
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(io::Error::other(format!("not found: {}", failures.join(" ")))) }
}

fn select(names: &[String]) -> io::Result<Vec<&'static Defect>> {
    if names.is_empty() {
        let mut all: Vec<_> = all_defects().collect();
        all.dedup_by_key(|defect| defect.name);
        return Ok(all);
    }
    let find = |name: &String| {
        let defect = all_defects().find(|defect| defect.name == name);
        defect.ok_or_else(|| io::Error::other(format!("no defect is named {name}")))
    };
    names.iter().map(find).collect()
}
