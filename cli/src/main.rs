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
mod render;

use std::process::ExitCode;

use clap::Parser as _;
use serde_json::json;

use crate::arguments::{Arguments, Command};
use crate::client::AdminClient;
use crate::error::CommandError;
use crate::format::segment;
use crate::operation::execute;
use crate::output::Output;

fn main() -> ExitCode {
    run(Arguments::parse()).unwrap_or_else(|error| {
        output::print_stderr(&format!("error: {error}"));
        ExitCode::from(error.exit_code())
    })
}

fn run(Arguments { command, connection, json }: Arguments) -> Result<ExitCode, CommandError> {
    let (client, out) = (&AdminClient::new(connection)?, &mut Output::new(json));
    match command {
        Command::Status => {
            let cluster = client.get("cluster", "level")?;
            out.print(&cluster, render::status)?;
            return Ok(ExitCode::from(u8::from(cluster["level"] != "well")));
        }
        Command::Members => {
            let cluster = client.get("cluster", "members")?;
            let nodes = json!({ "at": cluster["at"], "members": cluster["members"], "clients": cluster["clients"] });
            out.print(&nodes, render::members)
        }
        Command::Errors => {
            let cluster = client.get("cluster", "kinds")?;
            let failures: Vec<_> =
                format::list(&cluster["kinds"]).iter().flat_map(|it| format::list(&it["failures"])).collect();
            out.print(&json!({ "at": cluster["at"], "failures": failures }), render::errors)
        }
        Command::Grain { grain } => out.print(&client.get(&grain.path(), "kind")?, render::grain),
        Command::Events { follow: true } => follow::follow(client, out),
        Command::Events { follow: false } => out.print(&json!({ "events": client.events()? }), render::events),
        Command::Drain { member, grace, options } => {
            execute(client, out, &format!("members/{}/drain", segment(&member)), &options, grace)
        }
        Command::Host { member, options } => {
            execute(client, out, &format!("members/{}/host", segment(&member)), &options, None)
        }
        Command::End { grain, options } => execute(client, out, &format!("{}/end", grain.path()), &options, None),
    }?;
    Ok(ExitCode::SUCCESS)
}
