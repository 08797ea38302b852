//! A server under test, accessed over HTTP or through the CLI.

use std::io::{Write as _, read_to_string};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use gristmill_admin::Admin;
use serde_json::Value;
use ureq::http::Request;

use crate::node::{DEADLINE, PASSWORD};

pub(crate) struct TestServer(pub(crate) String);

/// The result of an HTTP request or a CLI command.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The HTTP status, or the exit code.
    pub(crate) code: i32,
    pub(crate) text: String,
    pub(crate) stderr: String,
}

impl TestServer {
    pub(crate) async fn serve(admin: Admin) -> Self {
        Self(format!("http://{}", admin.serve("127.0.0.1:0").await.unwrap().address()))
    }

    pub(crate) async fn from_router(router: axum::Router) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self(format!("http://{}", listener.local_addr().unwrap()));
        tokio::spawn(axum::serve(listener, router).into_future());
        server
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        self.request("GET", path, &[])
    }

    /// Sends a command with a CSRF token.
    pub(crate) fn post(&self, path: &str, user: Option<&str>) -> Reply {
        let login = user.map(basic);
        let mut headers: Vec<_> = login.iter().map(|login| ("authorization", &**login)).collect();
        let session = self.request("GET", "/api/session", &headers).json();
        let token = session["token"].as_str().unwrap();
        let cookie = format!("gristmill-token={token}");
        headers.extend([("gristmill-token", token), ("cookie", &cookie)]);
        self.request("POST", path, &headers)
    }

    pub(crate) fn request(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> Reply {
        let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
        let agent = config.timeout_global(Some(DEADLINE)).build().new_agent();
        let request = Request::builder().method(method).uri(format!("{}{path}", self.0));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let response = match method {
            "GET" => agent.run(request.body(()).unwrap()),
            _ => agent.run(request.body("").unwrap()),
        };
        let (head, mut body) = response.unwrap().into_parts();
        Reply { code: head.status.as_u16().into(), text: body.read_to_string().unwrap(), stderr: String::new() }
    }

    /// Sends these lines as the head of a request. Returns the head and the body of the response.
    pub(crate) fn exchange(&self, lines: &str) -> (String, String) {
        let mut stream = TcpStream::connect(self.0.trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.write_all(format!("{lines}\nconnection: close\n\n").as_bytes()).unwrap();
        let response = read_to_string(stream).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.into(), body.into())
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_gristmill"));
        command.env_clear().env("GRISTMILL_PASSWORD", PASSWORD).args(["--url", &self.0]).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Reply {
        run(&mut self.command(arguments))
    }

    /// Runs the CLI with arguments that a user has pasted into a shell.
    pub(crate) fn run_in_shell(&self, arguments: &str) -> Reply {
        let mut shell = Command::new("bash");
        shell.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).env("GRISTMILL_URL", &self.0);
        run(shell.args(["-c", &format!(r#"exec "$0" {arguments}"#), env!("CARGO_BIN_EXE_gristmill")]))
    }
}

pub(crate) fn basic(user: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{PASSWORD}")))
}

#[track_caller]
pub(crate) fn items(array: &Value) -> &[Value] {
    array.as_array().unwrap_or_else(|| panic!("not an array: {array}"))
}

pub(crate) fn run(command: &mut Command) -> Reply {
    let output = command.output().unwrap();
    let [text, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    Reply { code: output.status.code().unwrap(), text, stderr }
}

impl Reply {
    #[track_caller]
    pub(crate) fn assert_text(&self, code: i32, expected: &str) -> &Self {
        assert!(self.code == code && self.text.contains(expected), "expected {code} and {expected:?}: {self:?}");
        self
    }

    #[track_caller]
    pub(crate) fn assert_error(&self, code: i32, expected: &str) {
        assert!(self.code == code && self.stderr.contains(expected), "expected {code} and {expected:?}: {self:?}");
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}
