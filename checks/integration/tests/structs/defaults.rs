//! A change stores what it has answered with, also if that came from a default.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use gristmill::storage::GrainStorage as _;
use gristmill::{Collection, Kind, Turn};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

use crate::{builder, deploy, stored};

macro_rules! settings {
    ($module:ident, $default:literal, $schema:literal) => {
        mod $module {
            use super::*;

            #[derive(Clone, Serialize, Deserialize)]
            pub(super) struct Settings {
                limit: u32,
            }

            impl Default for Settings {
                fn default() -> Self {
                    Self { limit: $default }
                }
            }

            #[gristmill::grain(schema = $schema)]
            impl Settings {
                const LOG: Collection<u32, u32> = Collection::new("log");

                pub(super) fn set(&mut self, limit: u32) {
                    self.limit = limit;
                }

                pub(super) fn log(&mut self, turn: &Turn<Self>) {
                    Self::LOG.insert(turn, &0, &$schema);
                }

                pub(super) fn get(&self) -> u32 {
                    self.limit
                }
            }
        }
    };
}

settings!(first, 10, 1);
settings!(second, 20, 2);

#[tokio::test(start_paused = true)]
async fn value_that_equals_the_default_survives_a_new_default() {
    let mut cluster = TestCluster::builder().start().await;
    let settings = first::SettingsClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<first::Settings>()).await;
    settings.set(10).await.unwrap();
    deploy(&mut cluster, Kind::of::<second::Settings>()).await;
    assert_eq!(settings.get().await, Ok(10));
}

#[tokio::test(start_paused = true)]
async fn rows_of_a_newer_schema_raise_the_stored_schema() {
    let mut cluster = TestCluster::builder().start().await;
    let settings = first::SettingsClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<first::Settings>()).await;
    settings.set(1).await.unwrap();
    deploy(&mut cluster, Kind::of::<second::Settings>()).await;
    settings.log().await.unwrap();
    let record = cluster.storage().load(&("settings", "a").into()).await.unwrap().unwrap();
    assert_eq!(record.schema, 2);
}

static NEXT_TOKEN: AtomicU64 = AtomicU64::new(1);

fn new_token() -> u64 {
    NEXT_TOKEN.fetch_add(1, SeqCst)
}

/// The next version of the settings, with a field whose default differs each time, as a random id does.
#[derive(Default, Clone, Serialize, Deserialize)]
struct WithToken {
    limit: u32,
    #[serde(default = "new_token")]
    token: u64,
}

#[gristmill::grain(kind = "settings")]
impl WithToken {
    fn issue(&mut self) -> u64 {
        self.token
    }
}

#[tokio::test(start_paused = true)]
async fn change_stores_the_default_of_a_new_field() {
    let mut cluster = TestCluster::builder().start().await;
    let context = cluster.member(0).context().clone();
    deploy(&mut cluster, Kind::of::<first::Settings>()).await;
    first::SettingsClient::new(&context, "a").set(1).await.unwrap();
    deploy(&mut cluster, Kind::of::<WithToken>()).await;
    let settings = WithTokenClient::new(&context, "a");
    let issued = settings.issue().await;
    settings.as_ref().deactivate().await.unwrap();
    assert_eq!(settings.issue().await, issued);
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Mailer;

#[gristmill::grain]
impl Mailer {
    fn mail(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn unit_struct_stores_nothing() {
    let cluster = builder().kind(Kind::of::<Mailer>()).start().await;
    MailerClient::new(cluster.member(0).context(), "a").mail().await.unwrap();
    assert_eq!(stored(&cluster, "mailer", "a").await, None);
}
