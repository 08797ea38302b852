//! A program for 0.1.0 may use the names that later versions gave to generated code.

use std::time::Duration;

use gristmill::{GrainError, GrainRef};
use gristmill_testkit::TestCluster;

/// A message, unrelated to the `Turn` of later versions.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Turn {
    #[prost(int64, tag = "1")]
    points: i64,
}

#[gristmill::grain]
pub trait Game {
    async fn play(&mut self, turn: Turn) -> Result<i64, GrainError>;
    async fn grain_name(&self) -> Result<String, GrainError>;
    async fn deref(&self) -> Result<i64, GrainError>;
}

#[derive(Default)]
struct Board(i64);

impl Game for Board {
    async fn play(&mut self, turn: Turn) -> Result<i64, GrainError> {
        self.0 += turn.points;
        Ok(self.0)
    }

    async fn grain_name(&self) -> Result<String, GrainError> {
        Ok("chess".into())
    }

    async fn deref(&self) -> Result<i64, GrainError> {
        Ok(self.0)
    }
}

impl GameClient {
    pub const KIND: u8 = 7;

    pub async fn once(&self) -> i64 {
        self.play(Turn { points: 1 }).await.unwrap()
    }

    pub fn from_grain(grain: &GrainRef, timeout: Duration) -> Self {
        Self(grain.clone().deadline(timeout))
    }
}

#[tokio::test(start_paused = true)]
async fn client_keeps_its_own_items() {
    let cluster = TestCluster::builder().kind(Board::kind(Board::default)).start().await;
    let game = GameClient::new(cluster.member(0).context(), "a");
    let game = GameClient::from_grain(game.grain(), Duration::from_secs(1));
    assert_eq!((game.once().await, GameClient::once(&game).await, GameClient::KIND), (1, 2, 7));
    assert_eq!((game.grain_name().await, game.deref().await), (Ok("chess".into()), Ok(2)));
}

/// The client of a `.proto` service, extended in another module.
impl crate::build::warehouse::ShelfClient {
    fn once(&self, _: u8, _: u8) {}
}

#[gristmill::grain]
trait Alarm {
    async fn once(&mut self, seconds: u64) -> Result<u64, GrainError>;
}

#[gristmill::grain]
trait Bell {}

trait Ring {
    fn once(&self, sound: &str) -> String;
}

impl Ring for BellClient {
    fn once(&self, sound: &str) -> String {
        format!("{sound}, {}", self.grain().identity())
    }
}

struct Clock;

impl Alarm for Clock {
    async fn once(&mut self, seconds: u64) -> Result<u64, GrainError> {
        Ok(seconds)
    }
}

#[tokio::test(start_paused = true)]
async fn call_or_extension_method_may_be_named_once() {
    let cluster = TestCluster::builder().kind(Clock::kind(|| Clock)).start().await;
    let context = cluster.member(0).context();
    assert_eq!(AlarmClient::new(context, "a").once(5).await, Ok(5));
    assert_eq!(BellClient::new(context, "b").once("ding"), "ding, bell/b");
}
