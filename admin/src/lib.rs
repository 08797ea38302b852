//! A dashboard, Prometheus metrics and health checks for a Gristmill node. The dashboard shows the entire cluster,
//! whether it is served by a member or by a client.
//!
//! ```
//! use gristmill::{ClusterActor, ClusterConfig};
//! use gristmill_admin::{Admin, Role};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let password = "d3e1f0a2b4c5d6e7";
//! # let address = "127.0.0.1:0";
//! let config = ClusterConfig::builder("shop").version(env!("CARGO_PKG_VERSION")).build()?;
//! Admin::new(&config).user("oncall", password, Role::Operator).serve(address).await?;
//! let (_cluster, _context) = ClusterActor::start_member(config).await?;
//! # Ok(())
//! # }
//! ```
//!
//! | path | purpose | requires |
//! | --- | --- | --- |
//! | `/livez`, `/readyz` (aliases: `/alive`, `/ready`) | liveness and readiness probes | nothing |
//! | `/`, `/metrics`, `GET /api/…` | dashboard, Prometheus metrics, JSON API | [`Role::Viewer`] |
//! | `GET /api/grains/…/data` | a grain's stored data | [data access](Admin::data_access) |
//! | `POST /api/…` | drain a member, resume hosting, deactivate a grain, retry durable calls | [`Role::Operator`] and a CSRF token |
//! | `POST /api/…/discard`, `…/discard-jobs`, `…/erase` | discard durable calls or a queue, erase a grain | the same, and data access |
//!
//! The server does no background work between requests. In the repository, `docs/operations/monitoring.md` is the
//! monitoring guide, and `docs/admin.md` is the API and metrics reference.

mod access;
mod calls;
mod commands;
mod document;
mod erasure;
mod error;
mod grains;
mod jobs;
mod metrics;
mod query;
mod queues;
mod routes;
mod server;
mod state;
mod view;

use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::http::request::Parts;
use gristmill::ClusterConfig;
use tokio::net::TcpListener;

use crate::access::Access;
pub use crate::access::{Role, User};
pub use crate::server::Server;
use crate::state::AdminState;

/// The admin server's builder. It serves on a [dedicated port](Self::serve) or [inside your own server](Self::router).
/// It needs only the configuration, so it can respond before the node has joined.
#[derive(Debug)]
#[must_use = "does nothing until `serve` or `router` is called"]
pub struct Admin {
    state: AdminState,
    access: Access,
}

/// The reason why the admin server could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The port is in use, or the address is not local.
    #[error("cannot listen on {address:?}: {source}")]
    Listen {
        /// The address that was passed to [`Admin::serve`].
        address: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// No authentication is configured, but the server may be reachable from other hosts.
    #[error("authentication is required except on a localhost port: call user() or login()")]
    NoLogin,
    /// The user name or the password is empty, or the name contains a colon.
    #[error("invalid user {0:?}: the name and the password must not be empty, and the name must not contain a colon")]
    InvalidUser(String),
    /// [`Admin::data_access`] names a user that does not exist.
    #[error("data access is granted to {0:?}, but there is no such user: add it with user()")]
    UnknownUser(String),
}

impl Admin {
    /// Creates an admin server for the node that is started with this configuration, or with a clone of it.
    pub fn new(config: &ClusterConfig) -> Self {
        Self { state: AdminState::new(config), access: Access::default() }
    }

    /// Adds a user for HTTP basic authentication. Whitespace and a byte order mark around the password are ignored,
    /// both here and in what a client sends.
    ///
    /// Use a random password, because login attempts are not rate-limited. The password is sent in clear text unless a
    /// proxy adds TLS.
    pub fn user(mut self, name: impl Into<String>, password: impl AsRef<str>, role: Role) -> Self {
        self.access.add_user(User::new(name, role), password.as_ref());
        self
    }

    /// Sets a custom authentication function. It identifies the user of a request, for example from a header or from an
    /// extension that your middleware has added. If it returns `None`, the configured [users](Self::user) are tried.
    #[doc(alias = "authentication")]
    pub fn login(mut self, login: impl Fn(&Parts) -> Option<User> + Send + Sync + 'static) -> Self {
        self.access.login = Some(Box::new(login));
        self
    }

    /// Lets the user with this name see stored data: states, collections, the arguments of durable calls, and the names
    /// of all grains. An [operator](Role::Operator) with this right can also discard durable calls and erase grains.
    /// By default nobody has it. On a localhost port without authentication, the user is named `localhost`.
    ///
    /// ```
    /// use gristmill_admin::{Admin, Role};
    ///
    /// # let config = gristmill::ClusterConfig::builder("shop").build()?;
    /// # let password = "d3e1f0a2b4c5d6e7";
    /// let admin = Admin::new(&config).user("support", password, Role::Viewer).data_access("support");
    /// # Ok::<_, Box<dyn std::error::Error>>(())
    /// ```
    pub fn data_access(mut self, user: impl Into<String>) -> Self {
        self.access.data_users.push(user.into());
        self
    }

    /// Listens on `host:port`. On a loopback address with no authentication configured, every request has the operator
    /// role.
    ///
    /// The server keeps at most 128 connections, and closes idle and slow ones.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn serve(self, address: impl AsRef<str>) -> Result<Server, AdminError> {
        self.serve_boxed(address.as_ref()).await
    }

    #[inline(never)]
    fn serve_boxed(
        mut self,
        address: &str,
    ) -> Pin<Box<dyn Future<Output = Result<Server, AdminError>> + Send + Sync + '_>> {
        Box::pin(async move {
            let failed = |source| AdminError::Listen { address: address.into(), source };
            let listener = TcpListener::bind(address.trim()).await.map_err(failed)?;
            self.access.is_local = listener.local_addr().map_err(failed)?.ip().is_loopback();
            Server::start(listener, self.router()?).map_err(failed)
        })
    }

    /// Returns the routes for your own axum 0.8 server, to be mounted under any path. They always require
    /// authentication. Later axum versions will get a separate method. Limits on connections, and timeouts for idle
    /// and slow clients, are up to your server: `axum::serve` has none.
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
        if let Some(name) = self.access.unknown_data_user() {
            return Err(AdminError::UnknownUser(name.clone()));
        }
        match &self.access.invalid_user {
            Some(name) => Err(AdminError::InvalidUser(name.clone())),
            None if !self.access.is_local && !self.access.has_login() => Err(AdminError::NoLogin),
            None => Ok(routes::all(self.access).with_state(Arc::new(self.state))),
        }
    }
}
