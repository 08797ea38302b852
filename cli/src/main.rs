//! The command line for a Gristmill cluster. It reads the JSON of `gristmill-admin`, as the page does.
//!
//! The server makes the sentences. Unknown fields are ignored and missing ones are left out, so that the versions of
//! both may differ.
#![allow(clippy::indexing_slicing, reason = "only JSON is indexed, where a missing field reads as null")]

mod arguments;
mod change;
mod error;
mod follow;
mod output;
mod server;
mod show;
mod words;

use std::process::ExitCode;

use clap::Parser as _;
use serde_json::json;

use crate::arguments::{Arguments, Command};
use crate::change::change;
use crate::error::CommandError;
use crate::output::Output;
use crate::server::{Server, segment};

fn main() -> ExitCode {
    run(Arguments::parse()).unwrap_or_else(|error| {
        output::note(&format!("error: {error}"));
        ExitCode::from(error.exit_code())
    })
}

fn run(Arguments { command, connection, json }: Arguments) -> Result<ExitCode, CommandError> {
    let (server, out) = (&Server::new(connection)?, &mut Output::new(json));
    match command {
        Command::Status => {
            let cluster = server.get("cluster", "level")?;
            out.print(&cluster, show::status)?;
            return Ok(ExitCode::from(u8::from(cluster["level"] != "well")));
        }
        Command::Members => {
            let cluster = server.get("cluster", "members")?;
            let nodes = json!({ "at": cluster["at"], "members": cluster["members"], "clients": cluster["clients"] });
            out.print(&nodes, show::members)
        }
        Command::Errors => {
            let cluster = server.get("cluster", "kinds")?;
            let failures: Vec<_> =
                words::list(&cluster["kinds"]).iter().flat_map(|it| words::list(&it["failures"])).collect();
            out.print(&json!({ "at": cluster["at"], "failures": failures }), show::errors)
        }
        Command::Grain { grain } => out.print(&server.get(&grain.path(), "kind")?, show::grain),
        Command::Events { follow: true } => follow::follow(server, out),
        Command::Events { follow: false } => out.print(&json!({ "events": server.events()? }), show::events),
        Command::Drain { member, grace, terms } => {
            change(server, out, &format!("members/{}/drain", segment(&member)), &terms, grace)
        }
        Command::Host { member, terms } => {
            change(server, out, &format!("members/{}/host", segment(&member)), &terms, None)
        }
        Command::End { grain, terms } => change(server, out, &format!("{}/end", grain.path()), &terms, None),
    }?;
    Ok(ExitCode::SUCCESS)
}
