//! The command-line interface for a Gristmill cluster. Like the dashboard, it uses the JSON API of `gristmill-admin`.
//!
//! The server composes the messages. Unknown fields are ignored and missing ones are omitted, so the CLI and the server
//! may have different versions.
#![allow(clippy::indexing_slicing, reason = "only JSON is indexed, where a missing field reads as null")]

mod arguments;
mod client;
mod error;
mod follow;
mod format;
mod operation;
mod output;
mod pages;
mod progress;
mod render;
mod shell;

use std::process::ExitCode;

use clap::Parser as _;
use serde_json::{Value, json};

use crate::arguments::{Arguments, Command, Page};
use crate::client::{AdminClient, Repeats};
use crate::error::CommandError;
use crate::format::{list, query, segment};
use crate::operation::Operation;
use crate::output::Output;
use crate::pages::List;

fn main() -> ExitCode {
    run(Arguments::parse()).unwrap_or_else(|error| {
        output::print_stderr(&format!("error: {error}"));
        ExitCode::from(error.exit_code())
    })
}

fn run(Arguments { command, connection, json }: Arguments) -> Result<ExitCode, CommandError> {
    let client = &AdminClient::new(connection)?;
    let out = &mut Output::new(json);
    match command {
        Command::Status => return status(client, out),
        Command::Members => out.print(&members(&client.get("cluster", "members")?), render::members),
        Command::Errors => out.print(&errors(&client.get("cluster", "kinds")?), render::errors),
        Command::Top => out.print(&top(&client.cluster_with("hottest")?), render::top),
        Command::Storage => out.print(&storage(&client.cluster_with("storage")?), render::storage),
        Command::Calls { filter, page: Page { limit: None, after: None } } if filter.query().is_empty() => {
            out.print(&select(&client.cluster_with("durable_calls")?, &["durable_calls"]), render::call_counts)
        }
        Command::Calls { filter, page } => {
            let calls = List { path: "calls", filter: &filter.query(), field: "calls", default_limit: 20 };
            calls.print(client, out, page, render::calls)
        }
        Command::Job { job, page } => {
            let steps = List { path: &job.path(), filter: "", field: "steps", default_limit: 100 };
            steps.print(client, out, page, render::job).map_err(CommandError::about_job)
        }
        Command::Queues { grain, page } => {
            let queues = List { path: "queues", filter: &grain.query(), field: "queues", default_limit: 100 };
            queues.print(client, out, page, render::queues)
        }
        Command::Grain { grain } => out.print(&client.get(&grain.path(), "kind")?, render::grain),
        Command::Grains { kind, page } => {
            let path = &format!("grains/{}", segment(kind.name()));
            let names = List { path, filter: "", field: "names", default_limit: 100 };
            names.print(client, out, page, |buffer, page| render::names(buffer, kind.name(), page))
        }
        Command::Data { grain, collection, limit, after } => {
            let limit = limit.map(|limit| limit.to_string());
            let query = query([
                ("collection", collection.as_deref()),
                ("limit", limit.as_deref()),
                ("after", after.as_deref()),
            ]);
            let data = client.get(&format!("{}/data?{query}", grain.path()), "collections")?;
            out.print(&data, if collection.is_some() { render::collections } else { render::data })
        }
        Command::Events { follow: true, .. } => follow::follow(client, out),
        Command::Events { follow: false, no_fold } => {
            let repeats = if no_fold || json { Repeats::Separate } else { Repeats::Folded };
            out.print(&json!({ "events": client.events(repeats)? }), render::events)
        }
        Command::Drain { member, grace, options } => Operation::Drain { member, grace }.execute(client, out, &options),
        Command::Host { member, options } => Operation::Host(member).execute(client, out, &options),
        Command::End { grain, options } => Operation::End(grain).execute(client, out, &options),
        Command::Wake { job, step, index, options } => {
            let index = index.map(|index| index.to_string());
            Operation::Wake { job, step, index }.execute(client, out, &options).map_err(CommandError::about_job)
        }
        Command::Pause { jobs, options } => Operation::Pause(jobs).execute(client, out, &options),
        Command::Resume { jobs, options } => Operation::Resume(jobs).execute(client, out, &options),
        Command::DiscardJobs { jobs, options } => Operation::DiscardJobs(jobs).execute(client, out, &options),
        Command::Retry { calls, options } => Operation::Retry(calls.filter).execute(client, out, &options),
        Command::Discard { calls, options } => Operation::Discard(calls.filter).execute(client, out, &options),
        Command::Erase { grain, options } => Operation::Erase(grain).execute(client, out, &options),
        Command::EraseAll { grains, options } => Operation::EraseAll(grains).execute(client, out, &options),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// The exit code is 1 if the cluster has problems.
fn status(client: &AdminClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let cluster = client.get("cluster", "level")?;
    out.print(&cluster, render::status)?;
    Ok(if cluster["level"] == "well" { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

/// Returns some fields of the cluster document, and its time.
fn select(cluster: &Value, fields: &[&str]) -> Value {
    ["at"].iter().chain(fields).filter_map(|field| Some((*field, cluster.get(field)?.clone()))).collect()
}

fn members(cluster: &Value) -> Value {
    select(cluster, &["members", "clients", "versions"])
}

fn errors(cluster: &Value) -> Value {
    let failures: Vec<_> = list(&cluster["kinds"]).iter().flat_map(|it| list(&it["failures"])).collect();
    json!({ "at": cluster["at"], "failures": failures })
}

fn top(cluster: &Value) -> Value {
    let mut methods = Vec::new();
    for kind in list(&cluster["kinds"]) {
        for mut method in list(&kind["methods"]).iter().filter_map(Value::as_object).cloned() {
            method.insert("kind".into(), kind["name"].clone());
            methods.push(method);
        }
    }

    let mut top = select(cluster, &["hottest", "slowest", "running"]);
    top["methods"] = methods.into();
    top
}

fn storage(cluster: &Value) -> Value {
    let mut storage = select(cluster, &["storage"]);
    for nodes in ["members", "clients"] {
        let node = |node: &Value| json!({ "name": node["name"], "storage": node["storage"] });
        storage[nodes] = list(&cluster[nodes]).iter().map(node).collect();
    }
    storage
}
