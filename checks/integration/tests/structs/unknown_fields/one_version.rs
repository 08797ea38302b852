//! A program with only one version has no unknown data, even if it loads other JSON than it would write.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};

use gristmill::{CallError, Collection, ErrorCode, Kind, Turn};
use gristmill_support::log::{capture_log, take_log};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{builder, deploy, failure, stored};

thread_local! {
    static NONCE: Cell<u32> = const { Cell::new(0) };
    static DECODINGS: Cell<u32> = const { Cell::new(0) };
    static INVALID_TEXTS: Cell<u32> = const { Cell::new(0) };
}

/// Reads a text, and counts those on which a parser would panic.
fn text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = String::deserialize(from)?;
    INVALID_TEXTS.set(INVALID_TEXTS.get() + u32::from(!text.contains("idden")));
    Ok(text)
}

fn encrypt<S: Serializer>(plain: &str, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&format_args!("{plain}-{}", NONCE.replace(NONCE.get() + 1)))
}

fn decrypt<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(text(from)?.split('-').take(1).collect())
}

fn lowercase<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(text(from)?.to_lowercase())
}

fn count_decoding<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    DECODINGS.set(DECODINGS.get() + 1);
    u32::deserialize(from)
}

#[derive(Clone, Serialize, Deserialize)]
struct Secret(#[serde(serialize_with = "encrypt", deserialize_with = "decrypt")] String);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Login(#[serde(deserialize_with = "lowercase")] String);

#[derive(Clone, Serialize, Deserialize)]
struct Charge {
    cents: u32,
}

#[derive(Clone, Serialize, Deserialize)]
struct Refund {
    cents: u32,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Payment {
    Charge(Charge),
    Refund(Refund),
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Club {
    #[serde(deserialize_with = "count_decoding")]
    visits: u32,
    secrets: Vec<Secret>,
    logins: Vec<Login>,
    scores: BTreeMap<Login, u32>,
    teams: HashMap<String, HashSet<u32>>,
    #[serde(skip_deserializing)]
    online: BTreeMap<String, u32>,
    #[serde(skip_deserializing)]
    total: Option<Charge>,
    payment: Option<Payment>,
}

#[gristmill::grain]
impl Club {
    const COPIES: Collection<u8, Self> = Collection::new("copies");

    pub(crate) fn fill(&mut self, turn: &Turn<Self>, field: String) {
        for number in 0..100 {
            let text = format!("Hidden{number}");
            let login = Login(format!("Hidden{}", "x".repeat(number as usize % 2)));
            match &*field {
                "secrets" => self.secrets.push(Secret(text)),
                "logins" => self.logins.extend([Login(text), login]),
                "scores" => self.scores.extend([(login, 1)]),
                "teams" => self.teams.extend([(text, (0..5).collect())]),
                "online" => self.online.extend([(text, 1)]),
                _ => self.total = Some(Charge { cents: number }),
            }
        }
        Self::COPIES.insert(turn, &0, self);
    }

    pub(crate) async fn visit(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        Self::COPIES.get(turn, &0).await?;
        self.visits += 1;
        Ok(())
    }

    pub(crate) fn charge(&mut self, cents: u32) {
        self.payment = Some(Payment::Charge(Charge { cents }));
    }

    pub(crate) fn refund(&mut self, cents: u32) {
        self.payment = Some(Payment::Refund(Refund { cents }));
    }
}

#[tokio::test(start_paused = true)]
async fn its_own_data_is_neither_searched_nor_reported() {
    capture_log();
    let mut cluster = builder().start().await;
    deploy(&mut cluster, Kind::of::<Club>()).await;
    let mut wrong = Vec::new();
    for field in ["secrets", "logins", "scores", "teams", "online", "total"] {
        let club = ClubClient::new(cluster.member(0).context(), field);
        club.fill(field.into()).await.unwrap();
        deploy(&mut cluster, Kind::of::<Club>()).await;
        DECODINGS.set(0);
        club.visit().await.unwrap();

        let decodings = DECODINGS.get();
        let invalid = INVALID_TEXTS.take();
        let log = take_log();
        let warning = log.lines().find(|line| line.contains(" loses "));
        let is_reset = stored(&cluster, "club", field).await.unwrap().contains(r#""online":{},"total":null"#);
        if decodings > 12 || invalid > 0 || warning.is_some() || !is_reset {
            wrong.push(format!("{field}: {decodings} decodings, {invalid} invalid, reset: {is_reset}, {warning:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn another_value_with_the_stored_json_is_rejected() {
    let cluster = builder().kind(Kind::of::<Club>()).start().await;
    let club = ClubClient::new(cluster.member(0).context(), "a");
    club.charge(5).await.unwrap();
    assert!(failure(club.refund(5).await, ErrorCode::Internal).message.contains("a different value"));
    club.visit().await.unwrap();
}
