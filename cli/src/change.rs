//! A change in three steps: the plan, the confirmation, the order.

use std::io::{IsTerminal as _, Write as _, stderr, stdin, stdout};
use std::time::Duration;

use serde_json::json;

use crate::arguments::Terms;
use crate::error::CommandError;
use crate::output::{Output, note};
use crate::server::Server;
use crate::show;
use crate::words::text;

/// In addition to the grace. With default timing the server gives up earlier, and says why.
const PATIENCE: Duration = Duration::from_secs(300);

pub(crate) fn change(
    server: &Server,
    out: &mut Output,
    path: &str,
    terms: &Terms,
    grace: Option<u32>,
) -> Result<(), CommandError> {
    let query = grace.map(|seconds| format!("?grace={seconds}")).unwrap_or_default();
    let plan = server.get(&format!("{path}{query}"), "text")?;
    if terms.dry_run {
        return out.print(&plan, show::sentence);
    }
    let token = server.token()?;
    let asks = !terms.yes && stdin().is_terminal() && stderr().is_terminal();
    // JSON output is one document, and a user who is asked has to see the plan.
    if out.is_json() || (asks && !stdout().is_terminal()) {
        note(&text(&plan["text"]));
    } else {
        out.print(&plan, show::sentence)?;
    }
    if !(terms.yes || (asks && is_confirmed())) {
        return Err(CommandError::NotConfirmed);
    }
    let order = json!({ "why": terms.why.as_deref().unwrap_or_default(), "grace": grace });
    let wait = PATIENCE + Duration::from_secs(grace.unwrap_or_default().into());
    out.print(&server.post(path, &token, &order, wait)?, show::sentence)
}

fn is_confirmed() -> bool {
    let mut answer = String::new();
    let asked = write!(stderr(), "Go on? [y/N] ").and_then(|()| stdin().read_line(&mut answer));
    asked.is_ok() && matches!(&*answer.trim().to_lowercase(), "y" | "yes")
}
