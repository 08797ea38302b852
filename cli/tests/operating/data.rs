//! `data`, `grains`, `erase` and `erase-all`, and the rights that they need.

use axum::routing::get;
use axum::{Json, Router};
use gristmill::{GrainContext, GrainError, Kind, Rows, State, Turn};
use gristmill_admin::{Admin, Role, User};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;

use crate::bank::Order::{Credit, Later, Park, Remind, Settle};
use crate::bank::{Bank, SECRET};
use crate::node::{Node, PASSWORD, WAIT, member};
use crate::server::{TestServer, basic, items};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Address {
    #[prost(string, tag = "1")]
    street: String,
    #[prost(uint64, tag = "2")]
    number: u64,
}

#[gristmill::grain]
pub(crate) trait Customer {
    async fn move_to(&mut self, address: Address, turn: &Turn) -> Result<(), GrainError>;
}

#[derive(Default)]
struct Resident {
    address: State<Address>,
    history: Rows<String, Address>,
}

impl Customer for Resident {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.address = State::load(context).await?;
        self.history = Rows::open(context, "history").await?;
        Ok(())
    }

    async fn move_to(&mut self, address: Address, turn: &Turn) -> Result<(), GrainError> {
        self.history.insert(turn, &"first".into(), &address);
        Ok(self.address.save(|stored| *stored = address).await?)
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Odd(u8);

#[gristmill::grain(kind = "-odd/.. %2F?\n")]
impl Odd {
    pub(crate) fn touch(&mut self, turn: &Turn<Self>) {
        self.0 += 1;
        turn.after(std::time::Duration::from_secs(3_600)).send(turn.me().touch());
    }
}

#[cfg_attr(not(unix), ignore = "needs bash")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_shows_state_collections_and_calls() {
    let bank = Bank::start_with(|config, _| config.kind(Resident::kind(Resident::default))).await;
    let note = "a\x1b[2J\u{202e}\nforged";
    let big = u128::MAX.to_string();
    bank.wallet("alice").fill(note.into(), 45).await.unwrap();
    bank.wallet("alice2").fill("other".into(), 1).await.unwrap();
    bank.send("alice", [Later("alice".into()), Credit("alice".into(), 1)]);
    bank.await_calls("refused", 1);
    let address = Address { street: "Mill Lane".into(), number: u64::MAX >> 1 };
    CustomerClient::new(&bank.client.context, "bob").move_to(address).await.unwrap();

    for server in bank.servers() {
        let reply = server.run(&["data", "wallet/alice", "--json"]);
        let text = server.run(&["data", "wallet/alice"]);
        let data = reply.assert_text(0, &big).json();
        assert_eq!((&data["state"]["format"], &data["state"]["value"]["note"]), (&json!("json"), &json!(note)));
        assert_eq!((&data["counts"]["scheduled"], &data["counts"]["refused"]), (&json!(1), &json!(1)));
        text.assert_text(0, &format!("\n    \"points\": {big},\n")).assert_text(0, "collection entries: 45 rows\n");
        text.assert_text(0, &format!("\n  0    [ \"{SECRET}\", {big} ]\n"));
        text.assert_text(0, "refused call credit").assert_text(0, "scheduled call add");
        for output in [&reply.text, &text.text] {
            assert!(!output.contains(['\x1b', '\u{202e}']) && !output.contains("\nforged"), "{output}");
        }

        let mut keys: Vec<_> = items(&data["collections"][0]["rows"]).iter().map(|it| it["key"].clone()).collect();
        let more = text.text.lines().find_map(|line| line.strip_prefix("  more     gristmill ")).unwrap();
        let rest = &server.run_in_shell(&format!("{more} --limit 500 --json")).json()["collections"][0];
        keys.extend(items(&rest["rows"]).iter().map(|it| it["key"].clone()));
        assert_eq!((keys, &rest["next"]), ((0..45).map(|it| json!(it.to_string())).collect(), &json!(null)));
        server.run(&["data", "wallet/alice", "--collection", "tags/all of them"]).assert_text(0, "\n  vip  true\n");

        let prost = server.run(&["data", "customer/bob", "--json"]).json();
        for value in [&prost["state"], &prost["collections"][0]["rows"][0]["value"]] {
            assert_eq!((&value["format"], &value["value"]["1"]), (&json!("protobuf"), &json!("Mill Lane")));
        }
        server.run(&["data", "customer/bob"]).assert_text(0, "Mill Lane").assert_text(0, &i64::MAX.to_string());

        server.run(&["data", "wallet/nobody"]).assert_text(0, "wallet/nobody has no stored state.");
        server.run(&["grain", "wallet/nobody"]).assert_text(0, "is not active");
        assert_eq!(server.run(&["grains", "wallet"]).text, "wallet/alice\nwallet/alice2\n");
        let first = server.run(&["grains", "wallet", "--limit", "1", "--json"]).json();
        let second = server.run(&["grains", "wallet", "--json", "--after", first["next"].as_str().unwrap()]).json();
        assert_eq!([&first["names"], &second["names"]], [&json!(["alice"]), &json!(["alice2"])]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erase_removes_what_its_dry_run_lists() {
    let bank = Bank::start_with(|config, _| {
        config.intercept(|call| match call.method() {
            "fill" | "send" | "cents" | "add" => Ok(()),
            _ => Err(GrainError::permission_denied("only the application may do that")),
        })
    })
    .await;
    for (server, name) in bank.servers().into_iter().zip(["alice", "bob"]) {
        let grain = &*format!("wallet/{name}");
        let neighbour = &*format!("wallet/{name}2");
        bank.wallet(&format!("{name}2")).fill(SECRET.into(), 2).await.unwrap();
        bank.wallet(name).fill(SECRET.into(), 3).await.unwrap();
        bank.wallet(name).add(5, SECRET.into()).once("order 1").await.unwrap();
        bank.send(name, [Later(name.into()), Credit(name.into(), 1), Remind]);
        bank.await_calls("refused", 1);
        bank.await_calls("running", 1);
        let stored = |grain| server.run(&["data", grain, "--json"]).json();
        let untouched = stored(neighbour);

        let plan = server.run(&["erase", grain, "--dry-run", "--json"]).json();
        assert_eq!((&plan["state_bytes"], &plan["is_empty"]), (&stored(grain)["state"]["bytes"], &json!(false)));
        let collections = json!([{ "name": "entries", "count": 3 }, { "name": "tags/all of them", "count": 1 }]);
        assert_eq!(plan["collections"], collections);
        let counts = json!({ "waiting": 0, "scheduled": 1, "refused": 1, "jobs": 1, "replies": 1, "reminders": 0 });
        assert_eq!(plan["counts"], counts);
        server.run(&["erase", grain]).assert_text(2, "entries").assert_error(2, "--yes");
        assert_eq!(bank.cents(name), 5);

        server.run(&["erase", grain, "--yes", "--why", &format!("request of {name}")]).assert_text(0, grain);
        assert_eq!(server.run(&["erase", grain, "--dry-run", "--json"]).json()["is_empty"], true);
        assert!(!stored(grain).to_string().contains(SECRET) && bank.calls(&[]).is_empty());
        assert_eq!(bank.cents(name), 0);
        assert!(["state", "collections"].iter().all(|field| stored(neighbour)[field] == untouched[field]));
        let is_audit = |line: &str| [grain, "localhost", "request of"].iter().all(|part| line.contains(part));
        WAIT.value_blocking(|| server.run(&["events"]), |it| it.text.lines().any(is_audit));

        for kind in ["gristmill/topic", "gristmill/watcher", "topic"] {
            server.run(&["erase", "--kind", kind, "--name", "0", "--yes"]).assert_error(5, "");
            let reply = server.post(&format!("/api/grains/{}/0/erase", kind.replace('/', "%2F")), None);
            assert!((400..500).contains(&reply.code), "{reply:?}");
        }
    }
    // Neither an interceptor nor the lack of a host stands in the way.
    bank.send("carol", [Remind, Park("carol".into())]);
    bank.await_calls("running", 1);
    bank.client.server.run(&["discard", "--status", "running", "--yes"]).assert_text(0, "");
    bank.client.server.run(&["erase", "vault/carol", "--yes"]).assert_text(0, "vault/carol");
    WAIT.value_blocking(|| bank.calls(&[]), Vec::is_empty);
    // The exemption from interceptors is the operator's alone.
    bank.wallet("bob2").as_ref().delete().await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_needs_a_right_of_its_own() {
    let bank = Bank::start().await;
    bank.wallet("alice").fill(SECRET.into(), 1).await.unwrap();
    let orders = vec![Later("alice".into()), Credit("alice".into(), 1), Park("alice".into()), Remind, Settle];
    let tenant = gristmill::calls::MetadataKey::<String>::new("tenant");
    bank.wallet("alice").send(orders).with(tenant, SECRET.into()).await.unwrap();
    bank.await_calls("failing", 1);
    let id = bank.await_calls("refused", 1)[0]["id"].as_str().unwrap().to_owned();
    let users = [("viewer", false, false), ("operator", true, false), ("auditor", false, true), ("owner", true, true)];

    for node in [&bank.members[0], &bank.client] {
        let admin = users.into_iter().fold(Admin::new(&node.config), |admin, (name, operates, sees)| {
            let admin = admin.user(name, PASSWORD, if operates { Role::Operator } else { Role::Viewer });
            if sees { admin.data_access(name) } else { admin }
        });
        let server = TestServer::serve(admin).await;
        for (user, operates, sees) in users {
            let get = |path: &str| server.request("GET", path, &[("authorization", &basic(user))]);
            let session = get("/api/session").json();
            assert!(session["may_operate"] == operates && session["has_data_access"] == sees, "{session}");
            for path in ["wallet", "wallet/alice/data", "wallet/alice/data?collection=entries"] {
                let path = format!("/api/grains/{path}");
                assert_eq!((get(&path).code, server.get(&path).code), (if sees { 200 } else { 403 }, 401), "{path}");
            }
            let with_messages =
                ["", "?job=true", &format!("?id={id}"), "/retry?status=refused", "/discard?status=waiting"];
            for path in with_messages.map(|path| format!("/api/calls{path}")) {
                assert_eq!(get(&path).assert_text(200, "alice").text.contains(SECRET), sees, "{user}: {path}");
                assert_eq!(server.get(&path).code, 401);
            }
            for path in ["cluster", "events", "history", "grains/wallet/alice", "grains/wallet/alice/erase"] {
                assert!(!get(&format!("/api/{path}")).assert_text(200, "").text.contains(SECRET), "{user}: {path}");
            }
            for (path, is_allowed) in [
                ("calls/retry?status=refused&kind=wallet&name=nobody", operates),
                ("calls/discard?status=refused&kind=wallet&name=nobody", operates && sees),
                ("grains/wallet/nobody/erase", operates && sees),
                ("erase-all?kind=wallet&first_part=nobody", operates && sees),
            ] {
                let path = &format!("/api/{path}");
                assert_eq!(server.post(path, Some(user)).code, if is_allowed { 200 } else { 403 }, "{user}: {path}");
                assert_eq!(server.request("POST", path, &[("authorization", &basic(user))]).code, 403, "no token");
            }
        }
        server.run(&["data", "wallet/alice", "--user", "operator"]).assert_error(4, "data access");
        server.run(&["erase", "wallet/alice", "--user", "operator"]).assert_error(4, "operator has no data access");
        server
            .run(&["erase-all", "wallet", "--whole-kind", "--user", "operator"])
            .assert_error(4, "operator has no data access");
        server.run(&["discard", "--id", &id, "--yes", "--user", "auditor"]).assert_error(4, "read-only access");
    }

    // A localhost port without login makes everyone an operator, but grants no data access.
    let config = &bank.client.config;
    TestServer::serve(Admin::new(config)).await.run(&["grains", "wallet"]).assert_error(4, "data access");
    let admin = Admin::new(config).login(|_| Some(User::new("carol", Role::Viewer).with_data_access()));
    TestServer::serve(admin).await.run(&["data", "wallet/alice"]).assert_text(0, SECRET);
}

#[cfg_attr(not(unix), ignore = "needs bash")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_reaches_every_name_as_it_is_printed() {
    let bank = Bank::start_with(|config, _| config.kind(Kind::of::<Odd>())).await;
    let mut names =
        ["/", ".", "..", "-x", " a ", "%?#&+=%2F", "ä\u{202e}", "\x1b[2J\r\n1\t!'\\n", "a/data", "$(id)'\""];
    names.sort_unstable();
    for name in names {
        OddClient::new(&bank.client.context, name).touch().await.unwrap();
        bank.send(name, [Later(name.into())]);
        bank.wallet(name).add(1, String::new()).await.unwrap();
    }
    let server = &bank.client.server;
    for kind in ["wallet", "-odd/.. %2F?\n"] {
        let listed = server.run(&["grains", "--kind", kind]).text;
        assert_eq!(listed.lines().count(), names.len(), "{listed}");
        for (grain, name) in listed.lines().zip(names) {
            let run =
                |command: &str| server.run_in_shell(&format!("{command} {grain} --json")).assert_text(0, "").json();
            for document in [run("grain"), run("data"), run("calls")["calls"][0].clone()] {
                assert!(document["kind"] == kind && document["name"] == name, "{grain}: {document}");
            }
            assert_eq!(run("discard --status scheduled --yes")["count"], 1, "{grain}");
            run("end --yes");
            run("erase --yes");
        }
        server.run(&["grains", "--kind", kind]).assert_text(0, "No stored grains.");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_without_storage_says_so() {
    let node = Node::start(member()).await;
    for command in ["calls", "storage"] {
        node.server.run(&[command]).assert_text(0, "No member reports a storage backend.");
    }
    for command in [&["calls", "--status", "refused"][..], &["data", "account/alice"], &["grains", "account"]] {
        node.server.run(command).assert_error(5, "storage backend");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasing_a_misspelled_grain_is_not_reported_as_done() {
    let bank = Bank::start().await;
    let server = &bank.client.server;
    server.run(&["erase", "walet/alice", "--yes"]).assert_error(5, "no member hosts its kind");
    server.run(&["erase", "wallet/alcie", "--yes"]).assert_text(0, "wallet/alcie had no stored data");
    let events =
        WAIT.value_blocking(|| server.run(&["events"]), |it| it.text.contains("has found no data of wallet/alcie"));
    assert!(!events.text.contains("has erased"), "{}", events.text);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erase_all_removes_a_tenant_and_then_the_kind() {
    let bank = Bank::start_with(|config, _| {
        config.intercept(|call| match call.method() {
            "+delete" => Err(GrainError::permission_denied("only an operator may do that")),
            _ => Ok(()),
        })
    })
    .await;
    let server = &bank.client.server;
    for name in ["1", "[1,7]", "[10,7]"] {
        bank.wallet(name).fill(SECRET.into(), 1).await.unwrap();
    }
    let erase = |options: &[&str]| server.run(&[&["erase-all", "wallet"], options].concat());
    let names = || server.run(&["grains", "wallet", "--json"]).json()["names"].take();

    erase(&["--first-part", "", "--yes"]).assert_error(2, "--first-part");
    erase(&["--first-part", "--yes"]).assert_error(2, "--first-part");
    erase(&["--whole-kind", "--kind", "gristmill", "--yes"]).assert_error(5, "internal");
    erase(&["--whole-kind", "walet", "--dry-run"]).assert_text(0, "walet: 0").assert_text(0, "spelling");
    erase(&["acme2", "--yes"]).assert_error(2, "--whole-kind");
    erase(&["--first-part", "1", "--whole-kind", "--yes"]).assert_error(2, "--whole-kind");
    erase(&["--first-part", "1", "--first-part", "10", "--yes"]).assert_error(2, "--first-part");
    erase(&["--whole-kind"]).assert_text(2, "all grains of wallet deletes 3 grains").assert_error(2, "--yes");

    erase(&["--first-part", "1", "--yes"]).assert_text(0, "Erased 2 grains.");
    assert_eq!(names(), json!(["[10,7]"]));
    assert_eq!(erase(&["--whole-kind", "--yes", "--json"]).json()["grains"], json!({ "wallet": 1 }));
    assert_eq!(names(), json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erase_all_prints_only_its_own_new_progress() {
    let polls = watch::Sender::new(0);
    let mut polled = polls.subscribe();
    let events = move || async move {
        polls.send_modify(|polls| *polls += 1);
        let event = |id| json!({ "id": id, "text": "is erasing all grains of wallet", "why": format!("{id} so far") });
        let count = *polls.borrow();
        let other = json!({ "id": 1_000 + count, "text": "is erasing all grains of wallet, zebra" });
        Json(json!({ "events": (0..count).map(event).chain([other]).collect::<Vec<_>>() }))
    };
    let erase = move || async move {
        polled.wait_for(|polls| *polls > 1).await.unwrap();
        Json(json!({ "text": "Erased." }))
    };
    let router = Router::new()
        .route("/api/session", get(async || Json(json!({ "token": "token" }))))
        .route("/api/events", get(events))
        .route(
            "/api/erase-all",
            get(async || Json(json!({ "text": "The plan.", "selection": "all grains of wallet" }))).post(erase),
        );
    let output = TestServer::from_router(router)
        .await
        .command(&["erase-all", "wallet", "--whole-kind", "--yes"])
        .output()
        .unwrap();
    let progress = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && progress.contains(": 1 so far") && !progress.contains(": 0 so"), "{progress}");
    assert!(!progress.contains("zebra"), "{progress}");
}
