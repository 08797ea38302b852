//! The arguments that select a grain or durable calls.
//!
//! `--kind` and `--name` take any text literally, in every command. `KIND/NAME` is their short form, and splits at the
//! first slash.

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use clap::{ArgGroup, Args};
use jiff::Timestamp;

use crate::format::{query, segment};

#[derive(Args)]
#[group(skip)]
pub(crate) struct Grain {
    /// The grain, such as account/alice; the kind ends at the first slash
    #[arg(value_name = "KIND/NAME", value_parser = split, conflicts_with_all = ["kind", "name"])]
    grain: Option<(String, String)>,
    /// The kind, instead of KIND/NAME; it may contain any character
    #[arg(long, allow_hyphen_values = true, value_parser = NonEmpty::new())]
    kind: Option<String>,
    /// The grain's name, with --kind
    #[arg(long, allow_hyphen_values = true, value_parser = NonEmpty::new(), requires = "kind")]
    name: Option<String>,
}

/// A [`Grain`] that must be complete.
#[derive(Args)]
#[group(skip)]
#[command(group = ArgGroup::new("target").args(["grain", "name"]).required(true))]
pub(crate) struct OneGrain {
    #[command(flatten)]
    grain: Grain,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Kind {
    /// The kind, such as account
    #[arg(value_name = "KIND", value_parser = NonEmpty::new())]
    positional: Option<String>,
    /// The same as KIND
    #[arg(long, allow_hyphen_values = true, value_parser = NonEmpty::new())]
    kind: Option<String>,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct JobsOfGrain {
    #[command(flatten)]
    grain: OneGrain,
    /// Only the jobs of this queue, which `gristmill queues KIND/NAME` shows
    #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
    queue: Option<String>,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct OneJob {
    #[command(flatten)]
    grain: OneGrain,
    /// The job's id, which `gristmill calls KIND/NAME` shows
    #[arg(long, value_parser = NonEmpty::new())]
    id: String,
}

#[derive(Args)]
#[group(skip)]
#[command(group = ArgGroup::new("kinds").args(["positional", "kind"]).required(true).multiple(true))]
#[command(group = ArgGroup::new("scope").args(["first_part", "whole_kind"]).required(true))]
pub(crate) struct ManyGrains {
    /// The kinds, such as chat; name those that call each other together
    #[arg(value_name = "KIND", value_parser = NonEmpty::new())]
    positional: Vec<String>,
    /// The same as KIND; may be repeated
    #[arg(long, allow_hyphen_values = true, value_parser = NonEmpty::new())]
    kind: Vec<String>,
    /// Only the grains whose name is PART, or is a tuple that begins with it, such as a tenant
    #[arg(long, value_name = "PART", allow_negative_numbers = true, value_parser = NonEmpty::new())]
    first_part: Option<String>,
    /// All grains of the kinds, of every tenant
    #[arg(long)]
    whole_kind: bool,
}

/// An empty value is an error, so that an unset shell variable does not select everything.
#[derive(Args)]
pub(crate) struct Filter {
    /// Only those with this status; refused ones are the dead letters, and running jobs include sleeping ones
    #[arg(long, value_parser = ["refused", "failing", "scheduled", "waiting", "running"])]
    status: Option<String>,
    #[command(flatten)]
    grain: Grain,
    /// Only calls to this method
    #[arg(long, allow_hyphen_values = true, value_parser = NonEmpty::new())]
    method: Option<String>,
    /// Only those whose last error contains this text
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = NonEmpty::new())]
    error: Option<String>,
    /// Only jobs (true), or only calls (false)
    #[arg(long)]
    job: Option<bool>,
    /// Only the call or job with this id; naming its grain avoids a search
    #[arg(long, allow_hyphen_values = true, value_parser = NonEmpty::new())]
    id: Option<String>,
    /// Only those that were sent and had their status by this time, such as 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME")]
    until: Option<Timestamp>,
}

/// A [`Filter`] for a command, which must not apply to every status by accident.
#[derive(Args)]
#[group(skip)]
#[command(group = ArgGroup::new("scope").args(["status", "id"]).required(true).multiple(true))]
pub(crate) struct CommandFilter {
    #[command(flatten)]
    pub(crate) filter: Filter,
}

impl Grain {
    /// Returns the query string, which is empty without a kind.
    pub(crate) fn query(&self) -> String {
        let [kind, name] = self.parts();
        query([("kind", kind), ("name", name)])
    }

    fn parts(&self) -> [Option<&str>; 2] {
        match &self.grain {
            Some((kind, name)) => [Some(kind), Some(name)],
            None => [self.kind.as_deref(), self.name.as_deref()],
        }
    }
}

impl OneGrain {
    pub(crate) fn path(&self) -> String {
        let [kind, name] = self.grain.parts().map(|part| segment(part.unwrap_or_default()));
        format!("grains/{kind}/{name}")
    }
}

impl JobsOfGrain {
    pub(crate) fn path(&self, command: &str) -> String {
        format!("{}/{command}?{}", self.grain.path(), query([("queue", self.queue.as_deref())]))
    }
}

impl OneJob {
    pub(crate) fn path(&self) -> String {
        format!("{}/jobs/{}", self.grain.path(), segment(&self.id))
    }
}

impl ManyGrains {
    pub(crate) fn query(&self) -> String {
        let kinds = self.positional.iter().chain(&self.kind).map(|kind| format!("kind={}", segment(kind)));
        let part = self.first_part.iter().map(|part| format!("first_part={}", segment(part)));
        let whole = self.whole_kind.then(|| "whole_kind=true".to_owned());
        part.chain(whole).chain(kinds).collect::<Vec<_>>().join("&")
    }
}

impl Kind {
    pub(crate) fn name(&self) -> &str {
        self.positional.as_deref().or(self.kind.as_deref()).unwrap_or_default()
    }
}

impl Filter {
    /// Leaves out what was sent, or got its status, after this time.
    pub(crate) fn limit_to(&mut self, until: Option<Timestamp>) {
        self.until = self.until.into_iter().chain(until).min();
    }

    /// Returns the query string, which is empty without a filter.
    pub(crate) fn query(&self) -> String {
        let [kind, name] = self.grain.parts();
        let job = self.job.map(|it| it.to_string());
        let until = self.until.map(|it| it.to_string());
        query([
            ("status", self.status.as_deref()),
            ("kind", kind),
            ("name", name),
            ("method", self.method.as_deref()),
            ("error", self.error.as_deref()),
            ("job", job.as_deref()),
            ("id", self.id.as_deref()),
            ("until", until.as_deref()),
        ])
    }
}

fn split(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('/').filter(|(kind, name)| !kind.is_empty() && !name.is_empty());
    let (kind, name) = parts.ok_or("expected KIND/NAME, such as account/alice, or the options --kind and --name")?;
    Ok((kind.into(), name.into()))
}
