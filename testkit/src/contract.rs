//! The contract check, which compares a grain with its released versions.
//!
//! `describe` turns the JSON Schemas of the grain's types into shapes, and `probe` adds what the schemas omit.
//! `compare` finds where one shape cannot read another, and `rules` decides which mismatches break an upgrade.
//! `coverage` lists what the check cannot see, and `notes` the compatible changes that need a second look.

mod compare;
mod constraints;
mod coverage;
mod describe;
mod file;
mod finding;
mod json_schema;
mod notes;
mod place;
mod probe;
mod rules;
mod shape;
#[cfg(test)]
mod tests;
mod version;

use std::io::ErrorKind;
use std::path::Path;
use std::{env, fs, thread};

use gristmill::Collection;
use gristmill::calls::MetadataKey;
use gristmill::generated::contract::{self, Contract, Declaration, Described};
use gristmill::pubsub::Topic;
use schemars::JsonSchema;

use self::describe::Describer;
use self::file::Record;
use self::finding::Finding;
use self::version::{Access, Details, Version};

const VARIABLE: &str = "GRISTMILL_CONTRACT";

/// Checks that a grain with `#[grain(contract)]` is compatible with the versions recorded in the file at `path`.
///
/// The code must read the state, rows and arguments of each recorded version. The last one must read what the code
/// writes, so that a rolling upgrade and its rollback work. A relative path begins at the working directory, which in
/// a test is the root of the package. Commit the file.
///
/// Only the environment variable `GRISTMILL_CONTRACT` makes the check write the file:
///
/// | value | effect |
/// | --- | --- |
/// | `record` | records the code as the last version, if it is compatible |
/// | `accept:` and `path` | records it even if it is incompatible, and lists the accepted changes in the file |
///
/// # Not covered
///
/// The check sees what the `#[grain]` block declares; [`ContractCheck`] adds other topics, metadata keys and
/// collections, and the results of steps. It does not see a changed meaning of the same JSON, names that are given at
/// run time, index functions, a hand-written `Key`, prost data, untyped messages or your own SQL. The test prints the
/// complete list for the grain, and the file has it under `not_covered`.
///
/// # Panics
///
/// If the code is incompatible, or differs from the last recorded version. The message names each problem with its
/// remedy, and the command that records the version. Also if the file is invalid or cannot be read or written.
#[track_caller]
pub fn assert_contract<G: Contract>(path: impl AsRef<Path>) {
    if is_unchanged_since_0_1_2::<G>(path.as_ref(), &env::var(VARIABLE).unwrap_or_default()) {
        println!(
            "{} does not cover defaults, conversions, constraints, topics, metadata and steps. To add them, run: {}",
            path.as_ref().display(),
            command("record")
        );
        return;
    }
    ContractCheck::of::<G>().assert(path);
}

/// [`assert_contract`] with names and types that the `#[grain]` block does not declare.
///
/// ```no_run
/// # use gristmill::{calls::MetadataKey, pubsub::Topic};
/// # #[derive(Default, Clone)]
/// # struct Order;
/// # #[gristmill::grain(contract, memory)]
/// # impl Order {}
/// const PAYMENTS: Topic<u64> = Topic::durable("payments");
/// const USER: MetadataKey<String> = MetadataKey::new("user");
///
/// gristmill_testkit::ContractCheck::of::<Order>().topic(&PAYMENTS).metadata(USER).assert("tests/order.json");
/// ```
#[derive(Debug)]
#[must_use = "nothing is checked without `assert`"]
pub struct ContractCheck {
    grain: &'static str,
    describer: Describer,
}

impl ContractCheck {
    /// Begins with what the `#[grain]` block of `G` declares.
    pub fn of<G: Contract>() -> Self {
        let grain = std::any::type_name::<G>().rsplit("::").next().unwrap_or_default();
        Self { grain, describer: Describer::of::<G>(Some(Details::default())) }
    }

    /// Adds the name, the durability and the message type of a topic.
    pub fn topic<M: Described>(mut self, topic: &Topic<M>) -> Self {
        Declaration(topic.clone()).__describe(&mut self.describer);
        self
    }

    /// Adds the name and the type of a metadata key.
    pub fn metadata<T: Described>(mut self, key: MetadataKey<T>) -> Self {
        Declaration(key).__describe(&mut self.describer);
        self
    }

    /// Adds the name, the key type and the row type of a collection.
    pub fn collection<K: JsonSchema, V: Described>(mut self, collection: Collection<K, V>) -> Self {
        contract::collection(&mut self.describer, collection);
        self
    }

    /// Adds the step `name` of a job, with its result `T`. The check cannot verify that the step returns a `T`.
    ///
    /// For an atomic call, `T` is the type of its results, or a `Result` of them and its refusal.
    ///
    /// # Panics
    /// If the grain has no such job.
    #[track_caller]
    pub fn step<T: Described>(mut self, job: &str, name: &str) -> Self {
        let is_job = self.describer.version.methods.get(job).is_some_and(|method| method.access == Access::Job);
        assert!(is_job, "`{}` has no job `{job}`", self.grain);
        self.describer.step_result::<T>(job, name);
        self
    }

    /// Compares the code with the versions recorded in the file at `path`.
    ///
    /// # Panics
    /// As [`assert_contract`] does.
    #[track_caller]
    pub fn assert(self, path: impl AsRef<Path>) {
        let version = self.describer.version;
        println!(
            "The contract of `{}` does not cover:\n- {}",
            self.grain,
            coverage::not_covered(&version).join("\n- ")
        );
        if let Err(message) = verify(self.grain, version, path.as_ref(), &env::var(VARIABLE).unwrap_or_default()) {
            panic!("{message}");
        }
    }
}

/// Such a file lacks the details, but passes until it is recorded again. [`verify`] reports an unreadable one.
fn is_unchanged_since_0_1_2<G: Contract>(path: &Path, setting: &str) -> bool {
    let records = fs::read(path).ok().and_then(|bytes| file::parse(bytes).ok()).unwrap_or_default();
    let Some(last) = records.first().filter(|last| last.version.details.is_none()) else { return false };
    (setting.is_empty() || setting.starts_with("accept:"))
        && last.version == Describer::of::<G>(None).version.reproducible()
}

fn verify(grain: &str, version: Version, path: &Path, setting: &str) -> Result<(), String> {
    let shown = path.display();
    let accepts = setting.strip_prefix("accept:").map(|accepted| Path::new(accepted) == path);
    if accepts.is_none() && !["", "record"].contains(&setting) {
        return Err(format!("{VARIABLE} is `{setting}`, but must be `record` or `accept:{shown}`"));
    }

    let mut records = read(path)?;
    let is_recording = setting == "record" || accepts == Some(true);
    let version = if is_recording { version } else { comparable_with(records.first(), version, path) };
    let same = records.first().filter(|last| last.version.reproducible() == version.reproducible());
    if same.is_some_and(|last| last.version.details == version.details) {
        return Ok(());
    }

    let findings = new_findings(grain, &version, &records);
    if same.is_some() && findings.is_empty() && setting != "record" {
        return Ok(());
    }
    let notes = records.first().map(|last| notes::added_steps(grain, &last.version, &version)).unwrap_or_default();
    if accepts != Some(true) {
        if !findings.is_empty() {
            return Err(broken_message(grain, path, &findings) + &notes);
        }
        if setting != "record" {
            return Err(unrecorded_message(grain, path, &records) + &notes);
        }
    }

    print!("{notes}");
    let number = records.first().map_or(1, |last| last.number.saturating_add(1));
    let accepted = findings.iter().map(|finding| format!("{}: {}", finding.path, finding.problem)).collect();
    records.insert(0, Record { number, accepted, version });
    write(path, &records).map_err(|error| format!("cannot write {shown}: {error}"))
}

/// A file of 0.1.5 lacks the names of queues, and one of 0.1.4 also the atomic steps. Both pass while everything else
/// is unchanged.
fn comparable_with(last: Option<&Record>, version: Version, path: &Path) -> Version {
    let mut released = [version.without_queues(), version.without_atomic_steps()].into_iter();
    let Some(released) = released.find(|it| last.is_some_and(|last| last.version.reproducible() == it.reproducible()))
    else {
        return version;
    };
    let gaps = [
        (version.has_atomic_steps() && !released.has_atomic_steps(), "`job.atomically`"),
        (version.named_like_queues().is_some(), "the names of queues"),
    ];
    for (_, gap) in gaps.into_iter().filter(|(is_missing, _)| *is_missing) {
        println!("{} does not cover {gap}. To add that, run: {}", path.display(), command("record"));
    }
    released
}

fn broken_message(grain: &str, path: &Path, findings: &[Finding]) -> String {
    let shown = path.display();
    let list: String = findings.iter().map(|finding| format!("- {finding}\n")).collect();
    let command = command(&format!("accept:{shown}"));
    format!("`{grain}` breaks its contract in {shown}:\n\n{list}\nIf this is deliberate, run:\n\n    {command}\n")
}

fn unrecorded_message(grain: &str, path: &Path, records: &[Record]) -> String {
    let shown = path.display();
    let state = if records.is_empty() { "is not recorded" } else { "has a compatible change that is not recorded" };
    format!("`{grain}` {state} in {shown}. Run this, and commit the file:\n\n    {}\n", command("record"))
}

/// The findings that the last version does not already have, with itself or with the versions before it.
fn new_findings(grain: &str, version: &Version, records: &[Record]) -> Vec<Finding> {
    let recorded: Vec<_> = records.iter().map(|record| (record.number, &record.version)).collect();
    let mut findings = rules::check(grain, version, &recorded);
    if let Some(((number, last), previous)) = recorded.split_first() {
        let unchanged = rules::check(grain, last, &[(*number, last)]);
        let accepted = rules::check(grain, last, previous);
        findings.retain(|finding| {
            let known = if finding.version == Some(*number) { &unchanged } else { &accepted };
            !known.iter().any(|known| known.is_same(finding))
        });
    }
    findings
}

/// A missing file has no records.
fn read(path: &Path) -> Result<Vec<Record>, String> {
    let shown = path.display();
    match fs::read(path) {
        Ok(bytes) => file::parse(&bytes).map_err(|error| format!("{shown} is not a valid contract file: {error}")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("cannot read {shown}: {error}")),
    }
}

fn write(path: &Path, records: &[Record]) -> std::io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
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
