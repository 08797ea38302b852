//! A version that renames fields with `serde(alias)` is deployed, rolled back, and deployed again.

use gristmill::Kind;
use gristmill_testkit::TestCluster;

use crate::log::{capture_log, count_logged};
use crate::{deploy, stored};

mod old {
    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    pub(super) struct Player {
        #[serde(default)]
        nick: String,
        #[serde(default = "super::three")]
        lives: u32,
        visits: u32,
    }

    #[gristmill::grain]
    impl Player {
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
    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    pub(super) struct Player {
        #[serde(alias = "nick")]
        nickname: String,
        #[serde(alias = "lives", default = "super::three")]
        attempts: u32,
        visits: u32,
    }

    #[gristmill::grain]
    impl Player {
        pub(super) fn set(&mut self, nick: String, lives: u32) {
            self.nickname = nick;
            self.attempts = lives;
        }

        pub(super) fn visit(&mut self) {
            self.visits += 1;
        }
    }
}

const fn three() -> u32 {
    3
}

/// Returns the stored state after the second deployment has changed it once more.
async fn after_rollback(change: impl AsyncFn(&old::PlayerClient)) -> String {
    let mut cluster = TestCluster::builder().start().await;
    let player = old::PlayerClient::new(cluster.member(0).context(), "a");
    deploy(&mut cluster, Kind::of::<new::Player>()).await;
    player.set("Al".into(), 9).await.unwrap();
    deploy(&mut cluster, Kind::of::<old::Player>()).await;
    change(&player).await;
    deploy(&mut cluster, Kind::of::<new::Player>()).await;
    player.visit().await.unwrap();
    stored(&cluster, "player", "a").await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn fields_that_the_old_version_has_not_set_are_kept() {
    let state = after_rollback(async |player| player.visit().await.unwrap()).await;
    assert_eq!(state, r#"{"nickname":"Al","attempts":9,"visits":2}"#);
}

#[tokio::test(start_paused = true)]
async fn later_values_of_the_old_version_win_with_a_warning() {
    capture_log();
    let state = after_rollback(async |player| player.set("Bo".into(), 0).await.unwrap()).await;
    assert_eq!(state, r#"{"nickname":"Bo","attempts":0,"visits":1}"#);
    assert_eq!(count_logged("dropping `nickname`"), 1);
}
