//! Why a command has failed, what to do about it, and its exit code. Scripts depend on the codes.

pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  done; for status: all is well
  1  the cluster has problems (status)
  2  wrong usage, or not confirmed
  3  no answer; a change may have begun
  4  the login was refused
  5  refused, or not found";

#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("{0}")]
    Usage(&'static str),
    #[error("not confirmed, so nothing has changed. Answer y in a terminal, or add --yes.")]
    NotConfirmed,
    #[error("cannot write the output: {0}")]
    Output(#[source] std::io::Error),
    #[error("no answer from {url}: {why}. Check --url or GRISTMILL_URL, or try another node.")]
    NoAnswer { url: String, why: String },
    #[error("the node cannot answer: {0}. Try again, or ask another node with --url.")]
    Unavailable(String),
    #[error("the change may have begun: {0}. Look at `gristmill events` before you repeat it.")]
    MayHaveBegun(String),
    #[error("the login was refused: {0}. Check --user and GRISTMILL_PASSWORD, or --header.")]
    Login(String),
    #[error("not found: {0}. `gristmill members` lists the members, and `gristmill status` the kinds.")]
    NotFound(String),
    #[error("refused: {0}. Nothing has changed.")]
    Refused(String),
}

impl CommandError {
    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::NotConfirmed | Self::Output(_) => 2,
            Self::NoAnswer { .. } | Self::Unavailable(_) | Self::MayHaveBegun(_) => 3,
            Self::Login(_) => 4,
            Self::NotFound(_) | Self::Refused(_) => 5,
        }
    }
}
