//! A version that renames fields with `serde(alias)` is deployed, rolled back, and deployed again.

use gristmill::{CallError, Collection, Kind, Turn};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_testkit::TestCluster;
use rand::prelude::*;

use crate::{builder, deploy, store, stored};

mod old {
    use gristmill::query::Index;

    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    pub(super) struct Player {
        #[serde(default = "super::guest")]
        nick: String,
        #[serde(default = "super::three")]
        lives: u32,
        visits: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        mail: Option<String>,
    }

    #[gristmill::grain]
    impl Player {
        const NICK: Index<PlayerClient, Self, String> = Index::new("nick", |player| Some(player.nick.clone()));

        pub(super) fn set_mail(&mut self, mail: Option<String>) {
            self.mail = mail;
        }

        pub(super) fn set(&mut self, nick: String, lives: u32) {
            self.nick = nick;
            self.lives = lives;
        }

        pub(super) fn visit(&mut self) {
            self.visits += 1;
        }
    }
}

mod new {
    use gristmill::query::Index;

    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    pub(super) struct Player {
        #[serde(alias = "nick")]
        nickname: String,
        #[serde(alias = "lives", alias = "tries", default = "super::three")]
        attempts: u32,
        visits: u32,
        #[serde(alias = "mail", default, skip_serializing_if = "Option::is_none")]
        email: Option<String>,
    }

    #[gristmill::grain]
    impl Player {
        pub(super) const NICK: Index<PlayerClient, Self, String> =
            Index::new("nick", |player| Some(player.nickname.clone()));

        pub(super) fn nickname(&self) -> String {
            self.nickname.clone()
        }

        pub(super) fn set_mail(&mut self, mail: Option<String>) {
            self.email = mail;
        }

        pub(super) fn set(&mut self, nick: String, lives: u32) {
            self.nickname = nick;
            self.attempts = lives;
        }

        pub(super) fn visit(&mut self) {
            self.visits += 1;
        }
    }
}

/// The new version does not know this default.
fn guest() -> String {
    "guest".into()
}

const fn three() -> u32 {
    3
}

/// Returns the stored state after the second deployment has changed it once more.
async fn after_rollback(change: impl AsyncFn(&old::PlayerClient)) -> String {
    let mut cluster = builder().start().await;
    let player = old::PlayerClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<new::Player>()).await;
    player.set("Al".into(), 9).await.unwrap();
    player.set_mail(Some("al@".into())).await.unwrap();
    deploy(&mut cluster, Kind::of::<old::Player>()).await;
    change(&player).await;
    // Another activation of the old version must not forget what the first has set.
    for kind in [Kind::of::<old::Player>(), Kind::of::<new::Player>()] {
        deploy(&mut cluster, kind).await;
        player.visit().await.unwrap();
    }
    stored(&cluster, "player", "a").await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn fields_that_the_old_version_has_not_set_are_kept() {
    let state = after_rollback(async |player| player.visit().await.unwrap()).await;
    assert_eq!(state, r#"{"nickname":"Al","attempts":9,"visits":3,"email":"al@"}"#);
}

#[tokio::test(start_paused = true)]
async fn later_values_of_the_old_version_win_with_a_warning() {
    capture_log();
    let state = after_rollback(async |player| player.set("Bo".into(), 0).await.unwrap()).await;
    assert_eq!(state, r#"{"nickname":"Bo","attempts":0,"visits":2,"email":"al@"}"#);
    assert_eq!(count_logged("dropping `nickname`"), 1);
}

#[tokio::test(start_paused = true)]
async fn fields_that_the_old_version_has_reset_stay_reset() {
    let set_and_reset = async |player: &old::PlayerClient| {
        player.set("Bo".into(), 5).await.unwrap();
        player.set_mail(Some("bo@".into())).await.unwrap();
        player.set(String::new(), 3).await.unwrap();
        player.set_mail(None).await.unwrap();
    };
    assert_eq!(after_rollback(set_and_reset).await, r#"{"nickname":"","attempts":3,"visits":2}"#);
}

#[tokio::test(start_paused = true)]
async fn duplicates_of_0_1_2_load_and_each_guess_is_reported() {
    capture_log();
    let cluster = builder().kind(Kind::of::<new::Player>()).start().await;
    let data = r#"{"nick":"","lives":3,"visits":1,"attempts":9,"nickname":"Al","tries":3}"#;
    store(&cluster, "player", "a", data).await;
    new::PlayerClient::new(cluster.member(0).context(), "a").visit().await.unwrap();
    assert_eq!(stored(&cluster, "player", "a").await.unwrap(), r#"{"nickname":"Al","attempts":9,"visits":2}"#);
    assert_eq!(count_logged("dropping `nick`, which has its default"), 1);
}

#[tokio::test(start_paused = true)]
async fn canary_leaves_300_grains_and_their_index_correct() {
    capture_log();
    let mut cluster = builder().start().await;
    let context = cluster.member(0).context().clone();
    let players = Vec::from_iter((0..300).map(|number| new::PlayerClient::new(&context, number.to_string())));
    for kind in [Kind::of::<old::Player>(), Kind::of::<old::Player>(), Kind::of::<new::Player>()] {
        cluster.add_member_with(|config| config.kind(kind)).await;
    }
    cluster.eventually("all agree", TestCluster::all_agree).await;
    for player in &players {
        player.set("Al".into(), 1).await.unwrap();
    }

    cluster.shutdown(3).await.unwrap();
    let expected = |number: usize| if number < 150 { "Bo" } else { "Al" };
    let mut duplicates = 0;
    for (number, player) in players.iter().enumerate() {
        let change = if expected(number) == "Bo" { player.set("Bo".into(), 2) } else { player.visit() };
        change.await.unwrap();
        let state = stored(&cluster, "player", &number.to_string()).await.unwrap();
        // This is how an old member of 0.1.2 loads it.
        serde_json::from_str::<old::Player>(&state).unwrap();
        duplicates += usize::from(state.contains("nickname"));
    }
    assert!(duplicates > 50, "{duplicates}");

    cluster.add_member_with(|config| config.kind(Kind::of::<new::Player>())).await;
    cluster.shutdown(1).await.unwrap();
    cluster.shutdown(2).await.unwrap();
    for (number, player) in players.iter().enumerate() {
        assert_eq!(player.nickname().await.unwrap(), expected(number));
        if number % 3 == 0 {
            context.grain(("player", number.to_string())).delete().await.unwrap();
        } else {
            player.visit().await.unwrap();
        }
    }
    assert_eq!(context.find(new::Player::NICK).count().await, Ok(200));
    assert_eq!(context.find(new::Player::NICK).equal("Al".into()).count().await, Ok(100));
    assert_eq!(count_logged("dropping `nickname`"), 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn random_histories_end_with_the_values_set_last() {
    let mut random = StdRng::seed_from_u64(1);
    let mut cluster = builder().start().await;
    let context = cluster.member(0).context().clone();
    let mut expected = vec![String::new(); 100];
    for is_new in [true, false, false, true, false, true, true, false, false, true] {
        deploy(&mut cluster, if is_new { Kind::of::<new::Player>() } else { Kind::of::<old::Player>() }).await;
        for (number, expected) in expected.iter_mut().enumerate() {
            let player = new::PlayerClient::new(&context, number.to_string());
            if is_new {
                assert_eq!(player.nickname().await.unwrap(), *expected, "player {number}");
            }
            for _ in 0..random.random_range(0..3) {
                if random.random() {
                    player.set_mail(random.random_bool(0.5).then(|| "al@".into())).await.unwrap();
                } else {
                    *expected = ["", "guest", "Al"][random.random_range(0..3)].into();
                    // Assigning the default that the old version has loaded would be no change.
                    player.set("Bo".into(), 1).await.unwrap();
                    player.set(expected.clone(), 3).await.unwrap();
                }
            }
        }
    }
}

/// It reads all that `old::Player` serializes.
#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct PlainMail {
    #[serde(default)]
    mail: String,
}

#[gristmill::grain(kind = "player")]
impl PlainMail {
    pub(crate) fn mail(&self) -> String {
        self.mail.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_recorded_reset_loads_in_a_type_without_null() {
    let mut cluster = builder().start().await;
    let player = old::PlayerClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<new::Player>()).await;
    player.visit().await.unwrap();
    deploy(&mut cluster, Kind::of::<old::Player>()).await;
    player.set_mail(Some("al@".into())).await.unwrap();
    player.set_mail(None).await.unwrap();
    deploy(&mut cluster, Kind::of::<PlainMail>()).await;
    assert_eq!(PlainMailClient::new(cluster.member(0).context(), "a").mail().await.unwrap(), "");
}

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Team;

#[gristmill::grain]
impl Team {
    fn insert(&mut self, turn: &Turn<Self>, row: serde_json::Value) {
        Collection::<u8, serde_json::Value>::new("players").insert(turn, &0, &row);
    }

    async fn player(&mut self, turn: &Turn<Self>) -> Result<Option<new::Player>, CallError> {
        Collection::<u8, new::Player>::new("players").get(turn, &0).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_with_both_keys_loads_with_a_warning() {
    capture_log();
    let cluster = builder().kind(Kind::of::<Team>()).start().await;
    let team = TeamClient::new(cluster.member(0).context(), "a");
    team.insert(serde_json::json!({"nick": "Bo", "nickname": "Al", "visits": 1})).await.unwrap();
    assert_eq!(team.player().await.unwrap().unwrap().nickname(), "Bo");
    assert_eq!(count_logged("dropping `nickname`"), 1);
}
