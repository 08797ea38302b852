//! Commands and options. Their comments are the text of `--help`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};

use crate::error::EXIT_CODES;
use crate::server::segment;

/// Looks at a Gristmill cluster and operates it, through the admin server of any of its nodes
#[derive(Parser)]
#[command(name = "gristmill", version, after_help = EXIT_CODES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print one JSON document; with --follow, a line for each event
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(flatten, next_help_heading = "Connection")]
    pub(crate) connection: Connection,
}

#[derive(Args)]
pub(crate) struct Connection {
    /// The address of the admin page, with its path if it has one
    #[arg(long, global = true, env = "GRISTMILL_URL", hide_env_values = true, default_value = "http://127.0.0.1:7780")]
    pub(crate) url: String,
    /// Log in as this user, with the password in GRISTMILL_PASSWORD
    #[arg(long, global = true, env = "GRISTMILL_USER", hide_env_values = true)]
    pub(crate) user: Option<String>,
    /// Send this header, for a login of your own; may be repeated
    #[arg(long = "header", global = true, value_name = "NAME: VALUE")]
    pub(crate) headers: Vec<String>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Say whether all is well, and what is wrong if not
    Status,
    /// List the members and their clients
    Members,
    /// List the last errors of each kind, with their grains
    Errors,
    /// Show where a grain lives, its errors, reminders and stored calls
    Grain {
        /// Such as account/alice
        #[arg(value_name = "KIND/NAME", value_parser = Grain::parse)]
        grain: Grain,
    },
    /// List the last events, oldest first
    Events {
        /// Go on printing new events
        #[arg(long, short)]
        follow: bool,
    },
    /// Have a member hand over its grains, and host none
    Drain {
        /// Its address or its id
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        member: String,
        /// Cut off the grains that still run after this time; the plan names the default
        #[arg(long, value_name = "SECONDS")]
        grace: Option<u32>,
        #[command(flatten)]
        terms: Terms,
    },
    /// Have a drained member host grains again
    Host {
        /// Its address or its id
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        member: String,
        #[command(flatten)]
        terms: Terms,
    },
    /// End the activation of a grain; the next call starts it again
    End {
        /// Such as account/alice
        #[arg(value_name = "KIND/NAME", value_parser = Grain::parse)]
        grain: Grain,
        #[command(flatten)]
        terms: Terms,
    },
}

#[derive(Args)]
pub(crate) struct Terms {
    /// The reason, for the event that the change leaves
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,
    /// Do not ask; required outside a terminal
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
        let (kind, name) = parts.ok_or("write the kind, a slash and the name, as in account/alice")?;
        Ok(Self { kind: kind.into(), name: name.into() })
    }
}
