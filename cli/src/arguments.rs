//! Commands and options. Their doc comments are the `--help` text.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};

use crate::error::EXIT_CODES;
use crate::format::segment;

/// Monitor and operate a Gristmill cluster through the admin server of any node
#[derive(Parser)]
#[command(name = "gristmill", version, after_help = EXIT_CODES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print one JSON document, or with --follow one line per event
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(flatten, next_help_heading = "Connection")]
    pub(crate) connection: Connection,
}

#[derive(Args)]
pub(crate) struct Connection {
    /// URL of the admin server, including any path prefix
    #[arg(long, global = true, env = "GRISTMILL_URL", hide_env_values = true, default_value = "http://127.0.0.1:7780")]
    pub(crate) url: String,
    /// Authenticate as this user, with the password from GRISTMILL_PASSWORD
    #[arg(long, global = true, env = "GRISTMILL_USER", hide_env_values = true)]
    pub(crate) user: Option<String>,
    /// Send an extra header, for custom authentication; may be repeated
    #[arg(long = "header", global = true, value_name = "NAME: VALUE")]
    pub(crate) headers: Vec<String>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show cluster health, current problems and statistics per kind
    Status,
    /// List the members and their clients
    Members,
    /// List recent errors by kind and grain
    Errors,
    /// Show a grain's location, errors, reminders and durable calls
    Grain {
        /// The grain, such as account/alice
        #[arg(value_name = "KIND/NAME", value_parser = Grain::parse)]
        grain: Grain,
    },
    /// List recent events, oldest first
    Events {
        /// Keep printing new events
        #[arg(long, short)]
        follow: bool,
    },
    /// Move all grains off a member and stop hosting on it
    Drain {
        /// The member's address or id
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        member: String,
        /// Abort grains still running after this grace period; --dry-run shows the default
        #[arg(long, value_name = "SECONDS")]
        grace: Option<u32>,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Resume hosting grains on a drained member
    Host {
        /// The member's address or id
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        member: String,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Deactivate a grain; the next call reactivates it
    End {
        /// The grain, such as account/alice
        #[arg(value_name = "KIND/NAME", value_parser = Grain::parse)]
        grain: Grain,
        #[command(flatten)]
        options: OperationOptions,
    },
}

#[derive(Args)]
pub(crate) struct OperationOptions {
    /// Reason to record in the event log
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,
    /// Skip the confirmation prompt; required outside a terminal
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Only print what would happen
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Clone)]
pub(crate) struct Grain {
    kind: String,
    name: String,
}

impl Grain {
    pub(crate) fn path(&self) -> String {
        format!("grains/{}/{}", segment(&self.kind), segment(&self.name))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let parts = text.split_once('/').filter(|(kind, name)| !kind.is_empty() && !name.is_empty());
        let (kind, name) = parts.ok_or("expected KIND/NAME, such as account/alice")?;
        Ok(Self { kind: kind.into(), name: name.into() })
    }
}
