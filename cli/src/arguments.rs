//! Commands and options. Their doc comments are the `--help` text.

mod selection;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand, value_parser};

use self::selection::{CommandFilter, Grain, Kind};
pub(crate) use self::selection::{Filter, JobsOfGrain, ManyGrains, OneGrain, OneJob};
use crate::error::EXIT_CODES;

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
    /// List the members and their clients, with errors by member and version
    Members,
    /// List recent errors by kind and grain
    Errors,
    /// Show the hottest and slowest grains, long-running calls, and statistics per method
    Top,
    /// Show the latency, errors and connections of the storage backend
    Storage,
    /// Count the durable calls and jobs, or list those that match a filter (20 by default)
    Calls {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        page: Page,
    },
    /// Show a job's waits, and its steps in order (100 by default); their results need data access
    Job {
        #[command(flatten)]
        job: OneJob,
        #[command(flatten)]
        page: Page,
    },
    /// List the grains that have queued or paused jobs, or the queues of one grain (100 by default)
    Queues {
        #[command(flatten)]
        grain: Grain,
        #[command(flatten)]
        page: Page,
    },
    /// Show a grain's location, running method, errors, reminders and durable calls
    Grain {
        #[command(flatten)]
        grain: OneGrain,
    },
    /// List the stored grains of a kind (100 by default); needs data access
    Grains {
        #[command(flatten)]
        kind: Kind,
        #[command(flatten)]
        page: Page,
    },
    /// Show a grain's stored state, collections and durable calls; needs data access
    Data {
        #[command(flatten)]
        grain: OneGrain,
        /// Show only the rows of this collection
        #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
        collection: Option<String>,
        /// Show at most this many rows, up to 500
        #[arg(long, value_name = "COUNT", requires = "collection", value_parser = value_parser!(u32).range(1..=500))]
        limit: Option<u32>,
        /// Continue the collection, with the value that its previous page printed
        #[arg(long, value_name = "NEXT", requires = "collection", allow_hyphen_values = true)]
        after: Option<String>,
    },
    /// List recent events, oldest first
    Events {
        /// Keep printing new events
        #[arg(long, short)]
        follow: bool,
        /// List repeated events separately, as --follow and --json always do
        #[arg(long)]
        no_fold: bool,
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
        #[command(flatten)]
        grain: OneGrain,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Run durable calls and jobs now, including dead letters; it ends no sleep
    Retry {
        #[command(flatten)]
        calls: CommandFilter,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// End a job's sleep, or let its wait time out now
    Wake {
        #[command(flatten)]
        job: OneJob,
        /// The name of the wait, if the job is in several
        #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
        step: Option<String>,
        /// The wait's index, which `gristmill job` shows; required with --yes, so that a repeat ends no later wait
        #[arg(long, required_if_eq("yes", "true"))]
        index: Option<u32>,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Let no further step of a grain's jobs begin, until they are resumed
    Pause {
        #[command(flatten)]
        jobs: JobsOfGrain,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// End an operator's pause, or one that crashes have caused
    Resume {
        #[command(flatten)]
        jobs: JobsOfGrain,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Delete all jobs of a queue or a grain, without their fallbacks; needs data access
    DiscardJobs {
        #[command(flatten)]
        jobs: JobsOfGrain,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Delete durable calls and cancel jobs, without their fallbacks; needs data access
    Discard {
        #[command(flatten)]
        calls: CommandFilter,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Delete all stored data of a grain; needs data access
    Erase {
        #[command(flatten)]
        grain: OneGrain,
        #[command(flatten)]
        options: OperationOptions,
    },
    /// Delete all grains of some kinds, or those of one tenant, with their pending work; needs data access
    EraseAll {
        #[command(flatten)]
        grains: ManyGrains,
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

#[derive(Args)]
pub(crate) struct Page {
    /// List at most this many
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    pub(crate) limit: Option<u32>,
    /// Continue a list, with the value that its previous page printed
    #[arg(long, value_name = "NEXT", allow_hyphen_values = true)]
    pub(crate) after: Option<String>,
}
