//! What `#[gristmill::grain]` takes and writes.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use gristmill::{
    Call, DeactivationReason, ErrorCode, GrainContext, GrainError, GrainRef, Kind, Reminder, Reply, RequestError,
};
use gristmill_testkit::{Say, TestCluster};

type Result<T, E = GrainError> = std::result::Result<T, E>;

/// With each option, and each kind of message.
#[gristmill::grain("cupboard")]
pub trait Shelf: Debug {
    /// One message, and the context behind it.
    async fn number(&mut self, number: i64, context: &GrainContext) -> Result<i64>;
    async fn text(&mut self, context: &gristmill::GrainContext, text: String) -> Result<String, GrainError>;
    #[call(idempotent)]
    async fn look(&self) -> Result<u32>;
    #[call(one_way)]
    async fn tell(&mut self, pieces: u32);
    #[call(one_way)]
    async fn clear(&mut self);
    async fn bytes(&mut self, bytes: Vec<u8>) -> Result<Bytes>;
    async fn floats(&mut self, float: f64) -> Result<f32>;
    async fn choose(&mut self, choice: bool) -> Result<u64>;
    async fn wake_up(&mut self, reminder: Reminder) -> Result<()>;
    async fn stop(&mut self, nothing: ()) -> Result<i32>;
}

#[derive(Debug, Default)]
struct Boards {
    pieces: u32,
}

impl Shelf for Boards {
    async fn number(&mut self, number: i64, context: &GrainContext) -> Result<i64> {
        assert_eq!(context.identity().to_string(), "cupboard/a");
        Ok(number)
    }

    async fn text(&mut self, _: &GrainContext, text: String) -> Result<String, GrainError> {
        Ok(text)
    }

    async fn look(&self) -> Result<u32> {
        Ok(self.pieces)
    }

    async fn tell(&mut self, pieces: u32) {
        self.pieces = pieces;
    }

    async fn clear(&mut self) {
        self.pieces = 0;
    }

    async fn bytes(&mut self, bytes: Vec<u8>) -> Result<Bytes> {
        Ok(bytes.into())
    }

    async fn floats(&mut self, float: f64) -> Result<f32> {
        Ok(float as f32)
    }

    async fn choose(&mut self, choice: bool) -> Result<u64> {
        Ok(choice.into())
    }

    async fn wake_up(&mut self, _: Reminder) -> Result<()> {
        Ok(())
    }

    async fn stop(&mut self, (): ()) -> Result<i32> {
        Ok(-1)
    }

    async fn on_activate(&mut self, _: &GrainContext) -> Result<()> {
        self.pieces = 7;
        Ok(())
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, _: &GrainContext) {}

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply> {
        match call.decode::<Say>()? {
            Say { text } if text.is_empty() => Err(GrainError::new(ErrorCode::InvalidArgument, "say something")),
            said => Reply::message(&said),
        }
    }
}

#[gristmill::grain]
trait PlainName {
    async fn greet(&mut self) -> Result<String, GrainError>;
}

struct Plain;

impl PlainName for Plain {
    async fn greet(&mut self) -> Result<String, GrainError> {
        Ok("hello".into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_trait_is_a_kind_with_a_client() {
    let names: [&'static str; 5] =
        [Boards::LOOK, Boards::CLEAR, Boards::WAKE_UP, <Boards as Shelf>::LOOK, Plain::GREET];
    assert_eq!(names, ["look", "clear", "wake_up", "look", "greet"]);
    let (shelf, plain): (Kind, Kind) = (Boards::kind(Boards::default), Plain::kind(|| Plain));
    assert_eq!((shelf.name().as_str(), plain.name().as_str()), ("cupboard", "plain_name"));
    let cluster = TestCluster::builder().kind(shelf).kind(plain).start().await;
    let context = cluster.member(0).context();
    assert_eq!(PlainNameClient::new(context, "a").greet().await, Ok("hello".into()));

    let a: ShelfClient = ShelfClient::new(context, String::from("a"));
    let a: ShelfClient = a.deadline(Duration::from_secs(3)).idempotent().clone();
    let looked: Result<u32, RequestError> = a.look().await;
    assert_eq!(looked, Ok(7));
    let told: Result<(), RequestError> = a.tell(3).await;
    assert_eq!((told, a.look().await), (Ok(()), Ok(3)));
    assert_eq!((a.clear().await, a.look().await), (Ok(()), Ok(0)));
    assert_eq!((a.number(-5).await, a.text("x".into()).await), (Ok(-5), Ok("x".into())));
    assert_eq!(a.bytes(vec![1, 2]).await, Ok(Bytes::from_static(&[1, 2])));
    assert_eq!((a.floats(0.5).await, a.choose(true).await, a.stop(()).await), (Ok(0.5), Ok(1), Ok(-1)));
    assert_eq!(a.wake_up(Reminder::default()).await, Ok(()));
    let grain: &GrainRef = a.grain();
    assert_eq!(grain.request(Say::new("hello")).await, Ok(Say::new("hello")));
    assert_eq!(grain.identity().to_string(), "cupboard/a");
    let unknown = PlainNameClient::new(context, "a").grain().request::<_, Say>(Say::new("hello")).await;
    assert!(matches!(unknown, Err(RequestError::Rejected(error)) if error.code == ErrorCode::Unimplemented));
}
