//! Runs `drain`, `host` and `end` in three steps: show the plan, ask for confirmation, send the command.

use std::io::{IsTerminal as _, Write as _, stderr, stdin, stdout};
use std::time::Duration;

use serde_json::json;

use crate::arguments::OperationOptions;
use crate::client::AdminClient;
use crate::error::CommandError;
use crate::format::text;
use crate::output::{Output, print_stderr};
use crate::render;

/// Added to the grace period. With default timing the server times out first and reports the reason.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) fn execute(
    client: &AdminClient,
    out: &mut Output,
    path: &str,
    options: &OperationOptions,
    grace: Option<u32>,
) -> Result<(), CommandError> {
    let query = grace.map(|seconds| format!("?grace={seconds}")).unwrap_or_default();
    let plan = client.get(&format!("{path}{query}"), "text")?;
    if options.dry_run {
        return out.print(&plan, render::message);
    }
    let token = client.token()?;
    let prompts = !options.yes && stdin().is_terminal() && stderr().is_terminal();
    // Use stderr if stdout must be a single JSON document, or if it is redirected and the user must see the plan.
    if out.is_json() || (prompts && !stdout().is_terminal()) {
        print_stderr(&text(&plan["text"]));
    } else {
        out.print(&plan, render::message)?;
    }
    if !(options.yes || (prompts && is_confirmed())) {
        return Err(CommandError::NotConfirmed);
    }
    let body = json!({ "why": options.why.as_deref().unwrap_or_default(), "grace": grace });
    let timeout = OPERATION_TIMEOUT + Duration::from_secs(grace.unwrap_or_default().into());
    out.print(&client.post(path, &token, &body, timeout)?, render::message)
}

fn is_confirmed() -> bool {
    let mut answer = String::new();
    let asked = write!(stderr(), "Continue? [y/N] ").and_then(|()| stdin().read_line(&mut answer));
    asked.is_ok() && matches!(&*answer.trim().to_lowercase(), "y" | "yes")
}
