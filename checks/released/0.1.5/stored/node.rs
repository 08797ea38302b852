//! A member with the witness, and the admin API as an operator sees it.

use std::sync::Arc;

use axum::Router;
use axum::http::Request;
use gristmill::{Cluster, ClusterActor, ClusterConfig, ClusterContext, GrainStorage, Kind, MemoryNetwork};
use gristmill_admin::{Admin, Role, User};
use serde_json::Value;

use crate::send;

pub struct Node {
    pub cluster: Cluster,
    pub context: ClusterContext,
    admin: Router,
}

impl Node {
    pub async fn start(network: &MemoryNetwork, port: u16, storage: impl GrainStorage, kinds: &[Kind]) -> Self {
        let config = ClusterConfig::builder("shop").network(Arc::new(network.host("localhost")));
        let config = config.listen(format!("localhost:{port}")).storage(storage).witness();
        let config = kinds.iter().cloned().fold(config, |config, kind| config.kind(kind)).build().unwrap();
        let admin = Admin::new(&config).login(|_| Some(User::new("oncall", Role::Operator).with_data_access()));
        let admin = admin.router().unwrap();
        let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
        Self { cluster, context, admin }
    }

    pub async fn text(&self, path: &str) -> String {
        let (status, body) = send(&self.admin, Request::get(path).header("host", "localhost"), "").await;
        assert_eq!(status, 200, "{body}");
        body
    }

    pub async fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.text(path).await).unwrap()
    }

    /// Returns some fields of each entry of a list in a document.
    pub async fn table(&self, path: &str, list: &str, fields: &[&str]) -> Value {
        let row = |entry: &Value| fields.iter().map(|field| entry[field].clone()).collect::<Value>();
        self.get(path).await[list].as_array().unwrap().iter().map(row).collect()
    }

    /// Sends a command, and returns the status and the body of the response.
    pub async fn post(&self, path: &str) -> (u16, Value) {
        let session = self.get("/api/session").await;
        let token = session["token"].as_str().unwrap();
        let request = Request::post(path).header("host", "localhost").header("gristmill-token", token);
        let (status, body) = send(&self.admin, request.header("cookie", format!("gristmill-token={token}")), "").await;
        (status, serde_json::from_str(&body).unwrap())
    }

    /// Sends a command that has to succeed.
    pub async fn command(&self, path: &str) -> Value {
        let (status, body) = self.post(path).await;
        assert_eq!(status, 200, "{body}");
        body
    }
}
