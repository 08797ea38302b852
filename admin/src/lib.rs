//! A page, metrics and health checks for a Gristmill node. The page shows the whole cluster, from a member or a client.
//!
//! ```
//! use gristmill::{ClusterActor, ClusterConfig};
//! use gristmill_admin::{Admin, Role};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let (password, address) = ("d3e1f0a2b4c5d6e7", "127.0.0.1:0");
//! let config = ClusterConfig::builder("shop").version(env!("CARGO_PKG_VERSION")).build()?;
//! Admin::new(&config).user("oncall", password, Role::Operator).serve(address).await?;
//! let (_cluster, _context) = ClusterActor::start_member(config).await?;
//! # Ok(())
//! # }
//! ```
//!
//! | path | what | needs |
//! | --- | --- | --- |
//! | `/livez`, `/readyz` | whether the process should go on, and whether it serves | nothing |
//! | `/`, `/metrics`, `GET /api/…` | the page, metrics for Prometheus, JSON documents | a [`Role::Viewer`] |
//! | `POST /api/…` | drains a member, lets it host again, ends a grain | a [`Role::Operator`] and a token |
//!
//! Nothing runs between requests. `docs/operations/monitoring.md` in the repository says what to look at, and `docs/admin.md`
//! lists the documents and the metrics.

mod access;
mod document;
mod metrics;
mod orders;
mod refusal;
mod routes;
mod served;
mod survey;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::http::request::Parts;
use gristmill::ClusterConfig;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::access::Access;
pub use crate::access::{Role, User};
use crate::served::Served;

/// Serves on a [port of its own](Self::serve), or [in your server](Self::router). It is made from the configuration, so
/// that it answers before the node has joined.
#[derive(Debug)]
#[must_use = "it does nothing until it is served"]
pub struct Admin {
    served: Served,
    access: Access,
}

/// A running server. Dropping it leaves it running.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    end: CancellationToken,
    task: JoinHandle<std::io::Result<()>>,
}

/// Why nothing is served.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The port is in use, or the address is not local.
    #[error("cannot listen on {address:?}: {source}")]
    Listen {
        /// As it was given.
        address: String,
        /// The error of the system.
        source: std::io::Error,
    },
    /// It could be reached from other hosts, and has no login.
    #[error("only a port on localhost needs no login: add a user(), or a login() of your own")]
    NoLogin,
    /// The name or the password is empty, or the name has a colon.
    #[error("the user {0:?} needs a name without a colon, and a password: is the file or variable filled?")]
    InvalidUser(String),
}

impl Admin {
    /// For the node that is started with this configuration, or with a clone of it.
    pub fn new(config: &ClusterConfig) -> Self {
        Self { served: Served::new(config), access: Access::default() }
    }

    /// Lets a user log in with HTTP basic authentication. Spaces and newlines around the password do not count.
    ///
    /// Take a random password, since attempts are not limited. It is readable on the way unless a proxy adds TLS.
    pub fn user(mut self, name: impl Into<String>, password: impl AsRef<str>, role: Role) -> Self {
        self.access.add_user(User::new(name, role), password.as_ref());
        self
    }

    /// Lets your function say who has made a request: by a header, or by an extension that your middleware has added.
    /// If it returns none, the [users](Self::user) are tried.
    pub fn login(mut self, login: impl Fn(&Parts) -> Option<User> + Send + Sync + 'static) -> Self {
        self.access.login = Some(Box::new(login));
        self
    }

    /// Listens at `host:port`. On localhost and without any login, each request may look and operate.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn serve(mut self, address: impl AsRef<str>) -> Result<Server, AdminError> {
        let failed = |source| AdminError::Listen { address: address.as_ref().into(), source };
        let listener = TcpListener::bind(address.as_ref().trim()).await.map_err(failed)?;
        let (address, end) = (listener.local_addr().map_err(failed)?, CancellationToken::new());
        self.access.is_local = address.ip().is_loopback();
        let serving = axum::serve(listener, self.router::<()>()?).with_graceful_shutdown(end.clone().cancelled_owned());
        Ok(Server { address, end, task: tokio::spawn(serving.into_future()) })
    }

    /// The routes for your own server of axum 0.8, under any path. They always need a login. A later axum will get a
    /// method beside this one.
    ///
    /// ```
    /// use gristmill_admin::{Admin, User};
    ///
    /// # let config = gristmill::ClusterConfig::builder("shop").build()?;
    /// let admin = Admin::new(&config).login(|request| request.extensions.get::<User>().cloned());
    /// let app: axum::Router = axum::Router::new().nest("/admin", admin.router()?);
    /// # Ok::<_, Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// See [`AdminError`].
    pub fn router<S>(self) -> Result<Router<S>, AdminError> {
        match &self.access.invalid_user {
            Some(name) => Err(AdminError::InvalidUser(name.clone())),
            None if !self.access.is_local && !self.access.has_login() => Err(AdminError::NoLogin),
            None => Ok(routes::all(self.access).with_state(Arc::new(self.served))),
        }
    }
}

impl Server {
    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Frees the port, and waits for the requests under way.
    pub async fn stop(self) {
        self.end.cancel();
        drop(self.task.await);
    }
}
