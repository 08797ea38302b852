//! Command errors, each with advice and an exit code. Scripts depend on the exit codes.

pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  success; for status: no problem was found
  1  the cluster has problems (status)
  2  usage error, or not confirmed
  3  no response; the operation may have started
  4  access denied
  5  rejected, or not found";

#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("{0}")]
    Usage(&'static str),
    #[error("not confirmed, so nothing has changed. Answer y in a terminal, or add --yes.")]
    NotConfirmed,
    #[error("cannot write the output: {0}")]
    Output(#[source] std::io::Error),
    #[error("no response from {url}: {why}. Check --url or GRISTMILL_URL, or try another node.")]
    NoResponse { url: String, why: String },
    #[error("the node is unavailable: {0}. Try again, or use another node with --url.")]
    Unavailable(String),
    #[error("{0}. `gristmill status` shows whether a member or the storage backend is down.")]
    Timeout(String),
    #[error("the operation may have started: {0}. Check `gristmill events` before you retry.")]
    UnknownOutcome(String),
    #[error("access denied: {0}. Check --user and GRISTMILL_PASSWORD, or --header.")]
    AccessDenied(String),
    #[error("the node at {0} is too old for this command. Upgrade it, or use an upgraded node with --url.")]
    OldServer(String),
    #[error("not found: {0}. `gristmill members` lists the members, and `gristmill status` the kinds.")]
    NotFound(String),
    #[error("not found: {0}. `gristmill calls KIND/NAME` lists the jobs of a grain.")]
    JobNotFound(String),
    #[error("rejected: {0}. Nothing has changed.")]
    Rejected(String),
}

impl CommandError {
    pub(crate) fn about_job(self) -> Self {
        if let Self::NotFound(why) = self { Self::JobNotFound(why) } else { self }
    }

    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::NotConfirmed | Self::Output(_) => 2,
            Self::NoResponse { .. } | Self::Unavailable(_) | Self::Timeout(_) | Self::UnknownOutcome(_) => 3,
            Self::AccessDenied(_) => 4,
            Self::NotFound(_) | Self::JobNotFound(_) | Self::Rejected(_) | Self::OldServer(_) => 5,
        }
    }
}
