//! Programs written against version 0.1.5. They use what it added with exact types, check its documented behaviour, and
//! open the data that it stored.

mod children;
#[path = "../../0.1.2/stored/node.rs"]
mod clock;
#[path = "../stored/coverage.rs"]
mod coverage;
mod deploys;
mod erasure;
#[path = "../stored/grains.rs"]
mod grains;
mod kinds;
#[path = "../stored/node.rs"]
mod node;
mod operators;
mod queues;
mod signatures;
mod stored;
#[path = "../stored/write.rs"]
mod write;

use std::fmt::Debug;
use std::marker::PhantomData;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::request;
use gristmill_support::{folder, postgres, target};
use tokio::time::{Instant, sleep};
use tower::ServiceExt as _;

use crate::folder::Folder;

/// `type_of(&value).is::<T>()` compiles only if the value has exactly that type, without a coercion.
fn type_of<T>(_: &T) -> Type<T> {
    Type(PhantomData)
}

struct Type<T>(PhantomData<T>);

impl<T> Type<T> {
    fn is<U>(self)
    where
        T: Same<U>,
    {
    }
}

trait Same<T> {}

impl<T> Same<T> for T {}

/// Polls until `read` returns this value. Panics after a minute.
async fn becomes<T: PartialEq<E> + Debug, E: Debug>(read: impl AsyncFn() -> T, expected: E) {
    becomes_within(Duration::from_secs(60), read, expected).await;
}

async fn becomes_within<T: PartialEq<E> + Debug, E: Debug>(timeout: Duration, read: impl AsyncFn() -> T, expected: E) {
    let deadline = Instant::now() + timeout;
    loop {
        let found = read().await;
        if found == expected {
            return;
        }
        assert!(Instant::now() < deadline, "{found:?} instead of {expected:?}");
        sleep(timeout / 600).await;
    }
}

/// Returns the status and the body of the response.
async fn send(router: &Router, request: request::Builder, body: &'static str) -> (u16, String) {
    let response = router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    (status, String::from_utf8(body.into()).unwrap())
}
