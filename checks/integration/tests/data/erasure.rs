//! An erasure pages through the names and rows of each database.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::monitoring::ErasureError;
use gristmill::storage::Record;
use gristmill::{ClusterIdentity, Kind, RedbStorage, Turn};
use gristmill_support::folder::Folder;
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Database;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// More than a page of names or scheduled calls.
const MANY: u32 = 520;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Note {
    text: String,
}

#[gristmill::grain(name_type = (Value, String))]
impl Note {
    fn write(&mut self, text: String) {
        self.text = text;
    }

    fn schedule(&mut self, turn: &Turn<Self>, tenant: Value) {
        for number in 0..MANY {
            turn.after(DAY).send(NoteClient::new(turn, (tenant.clone(), number.to_string())).write("late".into()));
        }
    }

    #[allow(deprecated)] // reminders
    async fn remind(&mut self, turn: &Turn<Self>) {
        turn.remind_every("remind", DAY).await.unwrap();
    }

    fn activate(&self) {}
}

on_each_database!(only_the_tenant_is_erased);

async fn only_the_tenant_is_erased(database: &Database) {
    let cluster = database.member(Kind::of::<Note>()).await;
    let context = cluster.member(0).context();
    let note = |tenant: &Value, name: &str| NoteClient::new(context, (tenant.clone(), name.into()));
    let all = context.operator("test").erase_all(["note"]);

    // These sort before the tenant 1.
    let store = async |number| {
        let grain = ClusterIdentity::new("note", format!(r#"[0,"{number}"]"#));
        let record = Record { version: 1, schema: 1, data: r#"{"text":""}"#.into() };
        database.storage().replace(&grain, None, Some(record)).await.unwrap();
    };
    join_all((0..MANY).map(store)).await;
    let tenants = [json!(1), json!(10), json!(-1), json!("ä/\"\\\n\u{1f}\u{7f}%"), json!({ "b": "]", "a": [1] })];
    for tenant in &tenants {
        note(tenant, "stored").write("a".into()).await.unwrap();
        note(tenant, "reminded").remind().await.unwrap();
        for name in ["stored", "reminded"] {
            note(tenant, name).as_ref().deactivate().await.unwrap();
        }
    }
    note(&json!(10), "stored").schedule(json!(1)).await.unwrap();
    assert_eq!(all.clone().whole_kind().dry_run().await.unwrap().total_grains(), u64::from(MANY) + 10);

    for tenant in &tenants {
        let counts = all.clone().first_part(tenant).run().await.unwrap();
        let calls = if tenant == 1 { MANY.into() } else { 0 };
        assert_eq!((counts.total_grains(), counts.scheduled_calls), (2, calls), "{tenant}");
    }
    assert_eq!(context.find_all::<NoteClient>().count().await, Ok(MANY.into()));
    for table in ["gristmill_reminders", "gristmill_rows"] {
        assert_eq!(database.number(&format!("SELECT count(*) FROM {table}")).await, 0, "{table}");
    }
}

#[tokio::test(start_paused = true)]
async fn activations_are_listed_in_pages() {
    let cluster = TestCluster::builder().kind(Kind::of::<Note>()).start().await;
    let context = cluster.member(0).context();
    for number in 0..300 {
        NoteClient::new(context, (json!(1), format!("{number:1000}"))).activate().await.unwrap();
    }
    assert_eq!(context.operator("test").erase_all(["note"]).whole_kind().dry_run().await.unwrap().total_grains(), 300);
}

#[tokio::test]
async fn backend_without_transactions_cannot_erase() {
    let folder = Folder::new("erasure");
    let storage = RedbStorage::open(folder.0.join("data.redb")).unwrap();
    let cluster = TestCluster::builder().configure(move |config| config.storage(storage.clone())).start().await;
    let result = cluster.member(0).context().operator("test").erase_all(["note"]).whole_kind().run().await;
    assert!(matches!(result, Err(ErasureError::Unsupported(_))), "{result:?}");
}
