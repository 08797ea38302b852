//! `ClusterContext::request` calls the method of a trait grain that its message identifies.

use gristmill::{Call, ErrorCode, GrainContext, GrainError, Kind, Reply, RequestError};
use gristmill_testkit::Say;

use crate::harness::run;

const TILL: (&str, &str) = ("till", "a");

#[derive(Clone, PartialEq, prost::Message)]
struct Unnamed {}

#[gristmill::grain]
trait Till {
    async fn add(&mut self, cents: i64) -> Result<i64, GrainError>;
    #[call(one_way)]
    async fn set(&mut self, cents: u32);
    async fn total(&self) -> Result<i64, GrainError>;
    async fn open(&mut self, user: String) -> Result<Unnamed, GrainError>;
    async fn close(&mut self, user: String) -> Result<Unnamed, GrainError>;
}

#[derive(Default)]
struct Drawer(i64);

impl Till for Drawer {
    async fn add(&mut self, cents: i64) -> Result<i64, GrainError> {
        self.0 += cents;
        Ok(self.0)
    }

    async fn set(&mut self, cents: u32) {
        self.0 = cents.into();
    }

    async fn total(&self) -> Result<i64, GrainError> {
        Ok(self.0)
    }

    async fn open(&mut self, _: String) -> Result<Unnamed, GrainError> {
        Ok(Unnamed {})
    }

    async fn close(&mut self, _: String) -> Result<Unnamed, GrainError> {
        Ok(Unnamed {})
    }
}

#[gristmill::grain]
trait Echo {
    async fn add(&mut self, cents: i64) -> Result<String, GrainError>;
}

struct WithReceive;

impl Echo for WithReceive {
    async fn add(&mut self, _: i64) -> Result<String, GrainError> {
        Ok("add".into())
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::message(&call.name().to_owned())
    }
}

fn deny_add(kind: Kind) -> Kind {
    kind.intercept(|call| if call.method() == "add" { Err(GrainError::permission_denied("no")) } else { Ok(()) })
}

#[test]
fn message_identifies_its_method() {
    run(async |world| {
        let context = world.start(1, [Drawer::kind(Drawer::default)]).await;
        context.notify(TILL, 5_u32).await.unwrap();
        assert_eq!(context.request(TILL, 2_i64).await, Ok(7_i64));
        assert_eq!(context.request(TILL, ()).await, Ok(7_i64));
        assert!(matches!(context.request::<_, u64>(TILL, ()).await, Err(RequestError::UnexpectedReply { .. })));
    });
}

#[test]
fn ambiguous_and_unknown_messages_get_advice() {
    run(async |world| {
        let till = world.start(1, [Drawer::kind(Drawer::default)]).await.grain(TILL);
        let several = "(`open`, `close`): call one of them through the grain's client";
        for (result, advice) in [
            (till.request::<_, ()>(String::new()).await, several),
            (till.clone().once("key").request(String::new()).await, several),
            (till.request(Say::new("")).await, "Use the grain's client"),
        ] {
            let error = result.unwrap_err();
            assert!(!error.may_have_run() && error.to_string().contains(advice), "{error}");
            assert!(matches!(error, RequestError::Rejected(error) if error.code == ErrorCode::Unimplemented));
        }
    });
}

#[test]
fn idempotency_key_is_shared_with_the_client() {
    run(async |world| {
        let context = world.start(1, [Drawer::kind(Drawer::default)]).await;
        let till = TillClient::new(&context, "a");
        assert_eq!(till.once("first").add(1).await, Ok(1));
        assert_eq!(context.grain(TILL).once("first").request(1_i64).await, Ok(1_i64));
        assert_eq!(context.grain(TILL).once("second").request(1_i64).await, Ok(2_i64));
        assert_eq!(till.once("second").add(1).await, Ok(2));
    });
}

#[test]
fn interceptor_sees_the_method() {
    run(async |world| {
        let context = world.start(1, [deny_add(Drawer::kind(Drawer::default))]).await;
        let denial = TillClient::new(&context, "a").add(1).await.unwrap_err();
        for till in [context.grain(TILL), context.grain(TILL).once("key")] {
            assert_eq!(till.request::<_, i64>(1_i64).await.unwrap_err(), denial);
        }
    });
}

#[test]
fn topic_calls_only_methods_that_interceptors_allow() {
    run(async |world| {
        let context = world.start(1, [deny_add(Drawer::kind(Drawer::default))]).await;
        context.subscribe_grain("sales", TILL).await.unwrap();
        context.publish("sales", 5_u32).await.unwrap();
        context.publish("sales", 1_i64).await.unwrap();
        world.settle().await;
        assert_eq!(context.request(TILL, ()).await, Ok(5_i64));
    });
}

#[test]
fn receive_keeps_getting_all_messages() {
    run(async |world| {
        let context = world.start(1, [deny_add(WithReceive::kind(|| WithReceive))]).await;
        assert_eq!(context.request(("echo", "a"), 1_i64).await, Ok("google.protobuf.Int64Value".to_owned()));
    });
}
