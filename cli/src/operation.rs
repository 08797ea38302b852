//! Runs a command that changes something in three steps: show the plan, ask for confirmation, send the command.

use std::io::{IsTerminal as _, Write as _, stderr, stdin, stdout};
use std::time::Duration;

use serde_json::{Value, json};

use crate::arguments::{Filter, JobsOfGrain, ManyGrains, OneGrain, OneJob, OperationOptions};
use crate::client::AdminClient;
use crate::error::CommandError;
use crate::format::{query, segment, timestamp};
use crate::output::{Output, render_stderr};
use crate::{progress, render};

/// Added to the grace period, or to the plan's estimate. With default timing the server times out first and reports the
/// reason.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(300);

/// The plan of an erasure may have counted only some of its grains.
const ERASURE_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

pub(crate) enum Operation {
    Drain {
        member: String,
        /// The grace period, in seconds.
        grace: Option<u32>,
    },
    Host(String),
    End(OneGrain),
    Erase(OneGrain),
    EraseAll(ManyGrains),
    Retry(Filter),
    Discard(Filter),
    Pause(JobsOfGrain),
    Resume(JobsOfGrain),
    DiscardJobs(JobsOfGrain),
    Wake {
        job: OneJob,
        step: Option<String>,
        /// Identifies the wait that the plan has shown.
        index: Option<String>,
    },
}

impl Operation {
    pub(crate) fn execute(
        mut self,
        client: &AdminClient,
        out: &mut Output,
        options: &OperationOptions,
    ) -> Result<(), CommandError> {
        let grace = if let Self::Drain { grace, .. } = self { grace } else { None };
        let query = grace.map(|seconds| format!("?grace={seconds}")).unwrap_or_default();
        let plan = client.get(&format!("{}{query}", self.path()), "text")?;
        if options.dry_run {
            return out.print(&plan, render::plan);
        }

        let needs_data_access =
            matches!(self, Self::Erase(_) | Self::EraseAll(_) | Self::Discard(_) | Self::DiscardJobs(_));
        let token = client.token(needs_data_access)?;
        confirm(&plan, out, options)?;

        self.limit_to(&plan);
        let body = json!({ "why": options.why.as_deref().unwrap_or_default(), "grace": grace });
        let expected = grace.map(u64::from).max(plan["seconds"].as_u64()).unwrap_or_default();
        let timeout = OPERATION_TIMEOUT.saturating_add(Duration::from_secs(expected));
        let post = |timeout| client.post(&self.path(), &token, &body, timeout);
        let result = match self {
            Self::EraseAll(_) => progress::show_during(client, &plan, || post(ERASURE_TIMEOUT))?,
            _ => post(timeout)?,
        };
        out.print(&result, render::message)
    }

    fn path(&self) -> String {
        match self {
            Self::Drain { member, .. } => format!("members/{}/drain", segment(member)),
            Self::Host(member) => format!("members/{}/host", segment(member)),
            Self::End(grain) => format!("{}/end", grain.path()),
            Self::Erase(grain) => format!("{}/erase", grain.path()),
            Self::EraseAll(grains) => format!("erase-all?{}", grains.query()),
            Self::Retry(filter) => format!("calls/retry?{}", filter.query()),
            Self::Discard(filter) => format!("calls/discard?{}", filter.query()),
            Self::Pause(jobs) => jobs.path("pause"),
            Self::Resume(jobs) => jobs.path("resume"),
            Self::DiscardJobs(jobs) => jobs.path("discard-jobs"),
            Self::Wake { job, step, index } => {
                format!("{}/wake?{}", job.path(), query([("step", step.as_deref()), ("index", index.as_deref())]))
            }
        }
    }

    /// The confirmation does not cover calls that arrive, or a wait that begins, while the user reads the plan.
    fn limit_to(&mut self, plan: &Value) {
        if let Self::Retry(filter) | Self::Discard(filter) = self {
            filter.limit_to(timestamp(&plan["until"]));
        } else if let Self::Wake { index, .. } = self {
            *index = Some(plan["index"].to_string());
        }
    }
}

/// Shows the plan, and fails unless the user confirms it.
fn confirm(plan: &Value, out: &mut Output, options: &OperationOptions) -> Result<(), CommandError> {
    let prompts = !options.yes && stdin().is_terminal() && stderr().is_terminal();
    // Use stderr if stdout must be a single JSON document, or if it is redirected and the user must see the plan.
    if out.is_json() || (prompts && !stdout().is_terminal()) {
        render_stderr(plan, render::plan);
    } else {
        out.print(plan, render::plan)?;
    }

    if options.yes || (prompts && is_confirmed()) { Ok(()) } else { Err(CommandError::NotConfirmed) }
}

fn is_confirmed() -> bool {
    let mut answer = String::new();
    let asked = write!(stderr(), "Continue? [y/N] ").and_then(|()| stdin().read_line(&mut answer));
    asked.is_ok() && matches!(&*answer.trim().to_lowercase(), "y" | "yes")
}
