//! The contract check, which compares a grain with its released versions.
//!
//! `describe` turns the JSON Schemas of the grain's types into shapes, and `probe` adds what the schemas omit.
//! `compare` finds where one shape cannot read another, and `rules` decides which mismatches break an upgrade.

mod compare;
mod describe;
mod file;
mod finding;
mod json_schema;
mod probe;
mod rules;
mod shape;
#[cfg(test)]
mod tests;
mod version;

use std::io::ErrorKind;
use std::path::Path;
use std::{env, fs, thread};

use gristmill::generated::contract::Contract;

use self::file::Record;
use self::finding::Finding;
use self::version::Version;

const VARIABLE: &str = "GRISTMILL_CONTRACT";

/// Checks that a grain with `#[grain(contract)]` is compatible with the versions recorded in the file at `path`.
///
/// The code must read the state, rows and arguments of each recorded version. The last one must read what the code
/// writes, so that a rolling upgrade and its rollback work. No field may be dropped. A relative path begins at the
/// working directory, which in a test is the root of the package. Commit the file.
///
/// Only the environment variable `GRISTMILL_CONTRACT` makes the check write the file:
///
/// | value | effect |
/// | --- | --- |
/// | `record` | records the code as the last version, if it is compatible |
/// | `accept:` and `path` | records it even if it is incompatible, and lists the accepted changes in the file |
///
/// # Panics
///
/// If the code is incompatible, or differs from the last recorded version. The message names each problem with its
/// remedy, and the command that records the version. Also if the file is invalid or cannot be read or written.
#[track_caller]
pub fn assert_contract<G: Contract>(path: impl AsRef<Path>) {
    let name = std::any::type_name::<G>().rsplit("::").next().unwrap_or_default();
    let setting = env::var(VARIABLE).unwrap_or_default();
    if let Err(message) = verify(name, describe::describe::<G>(), path.as_ref(), &setting) {
        panic!("{message}");
    }
}

fn verify(grain: &str, version: Version, path: &Path, setting: &str) -> Result<(), String> {
    let shown = path.display();
    let accepts = setting.strip_prefix("accept:").map(|accepted| Path::new(accepted) == path);
    if accepts.is_none() && !["", "record"].contains(&setting) {
        return Err(format!("{VARIABLE} is `{setting}`, but must be `record` or `accept:{shown}`"));
    }
    let mut records = match fs::read(path) {
        Ok(bytes) => file::parse(&bytes).map_err(|error| format!("{shown} is not a valid contract file: {error}"))?,
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(format!("cannot read {shown}: {error}")),
    };
    if records.first().is_some_and(|last| last.version == version) {
        return Ok(());
    }

    let findings = new_findings(grain, &version, &records);
    if accepts != Some(true) {
        if !findings.is_empty() {
            let list: String = findings.iter().map(|finding| format!("- {finding}\n")).collect();
            let command = command(&format!("accept:{shown}"));
            return Err(format!(
                "`{grain}` breaks its contract in {shown}:\n\n{list}\nIf this is deliberate, run:\n\n    {command}\n"
            ));
        }
        if setting != "record" {
            let state =
                if records.is_empty() { "is not recorded" } else { "has a compatible change that is not recorded" };
            return Err(format!(
                "`{grain}` {state} in {shown}. Run this, and commit the file:\n\n    {}\n",
                command("record")
            ));
        }
    }

    let number = records.first().map_or(1, |last| last.number.saturating_add(1));
    let accepted = findings.iter().map(|finding| format!("{}: {}", finding.path, finding.problem)).collect();
    records.insert(0, Record { number, accepted, version });
    write(path, &records).map_err(|error| format!("cannot write {shown}: {error}"))
}

/// The findings that the last version does not already have, with itself or with the versions before it.
fn new_findings(grain: &str, version: &Version, records: &[Record]) -> Vec<Finding> {
    let recorded: Vec<_> = records.iter().map(|record| (record.number, &record.version)).collect();
    let mut findings = rules::check(grain, version, &recorded);
    if let Some(((number, last), previous)) = recorded.split_first() {
        let (unchanged, accepted) =
            (rules::check(grain, last, &[(*number, last)]), rules::check(grain, last, previous));
        findings.retain(|finding| {
            let known = if finding.version == Some(*number) { &unchanged } else { &accepted };
            !known.iter().any(|known| known.is_same(finding))
        });
    }
    findings
}

fn write(path: &Path, records: &[Record]) -> std::io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, file::format(records)?)
}

/// The command that runs the current test with `setting`. The test harness names each thread after its test.
fn command(setting: &str) -> String {
    let is_plain = setting.chars().all(|it| it.is_alphanumeric() || "-_./:".contains(it));
    let setting = if is_plain { setting.to_owned() } else { format!("'{}'", setting.replace('\'', r"'\''")) };
    let package = env::var("CARGO_PKG_NAME").map(|name| format!(" -p {name}")).unwrap_or_default();
    let test = thread::current().name().filter(|name| *name != "main").map(|name| format!(" {name}"));
    format!("{VARIABLE}={setting} cargo test{package}{}", test.unwrap_or_default())
}
