//! What a failed call tells.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::prost::Message as _;
use gristmill::{
    ClusterIdentity, DecodeError, ErrorCode, GrainError, InvalidIdentity, KindName, NotDeliveredReason, NotRunning,
    RequestError, StorageError, Undelivered, Unresolved,
};
use gristmill_testkit::{Add, Fail, Forward, Probe, Say, TestCluster, Total};

use crate::is;

#[tokio::test(start_paused = true)]
async fn each_failure_has_its_error() {
    let probe = Probe::new();
    let cluster =
        TestCluster::builder().members(2).kind(probe.kind("echo")).kind(probe.failing_kind("never")).start().await;
    let context = cluster.member(0).context();
    let call = async |kind: &str, name: &str| context.request::<_, Total>((kind, name), Add { amount: 1 }).await;
    assert_eq!(call("echo", "a").await, Ok(Total { value: 1 }));
    assert_eq!(call("none", "a").await, Err(RequestError::UnknownKind { kind: KindName::new("none") }));
    assert_eq!(call("echo", "").await, Err(RequestError::InvalidIdentity(InvalidIdentity::EmptyIdentity)));
    let failed = call("never", "a").await.unwrap_err();
    let RequestError::NotDelivered { reason: Undelivered::Unresolved(why), attempts } = failed else { panic!() };
    assert!(matches!(why, Unresolved::ActivationFailed(_)) && attempts == 1);

    let no = context.request::<_, Total>(("echo", "a"), Fail { text: "no".into() }).await.unwrap_err();
    assert_eq!(no, RequestError::Rejected(GrainError::new(ErrorCode::FailedPrecondition, "no")));
    let other = context.request::<_, Total>(("echo", "a"), Say::new("hello")).await.unwrap_err();
    assert!(matches!(other, RequestError::UnexpectedReply { .. }) && other.may_have_run());
    let elsewhere = cluster.owned_by(1, "echo").next().unwrap();
    let large = context.request::<_, Total>(elsewhere, Say::new("x".repeat(17 << 20))).await.unwrap_err();
    assert!(matches!(large, RequestError::TooLarge { bytes, limit } if bytes > 17 << 20 && limit <= 16 << 20));

    let to_itself = Forward { kind: "echo".into(), identity: "a".into(), text: String::new() };
    let cycle = context.request::<_, Total>(("echo", "a"), to_itself).await.unwrap_err();
    assert!(matches!(cycle, RequestError::Rejected(error) if error.code == ErrorCode::Aborted));
}

/// What each error tells, and whether the grain may have run.
fn take_apart(error: RequestError) -> bool {
    match error {
        RequestError::Rejected(error) => {
            let GrainError { code, message, details } = error;
            is::<(ErrorCode, String, BTreeMap<String, String>)>((code, message, details));
            true
        }
        RequestError::NotDelivered { reason, attempts } => {
            is::<u32>(attempts);
            match reason {
                Undelivered::Unresolved(why) => unresolved(why),
                Undelivered::Refused { reason, detail } => {
                    is::<String>(detail);
                    refused(reason);
                }
                Undelivered::DeadlinePassed { after } => is::<Duration>(after),
                _ => {}
            }
            false
        }
        RequestError::UnknownKind { kind } => {
            is::<KindName>(kind);
            false
        }
        RequestError::CallCycle { path } => {
            is::<Vec<ClusterIdentity>>(path);
            false
        }
        RequestError::UnknownOutcome { detail } => {
            is::<String>(detail);
            true
        }
        RequestError::DeadlineExceeded { after } => {
            is::<Duration>(after);
            true
        }
        RequestError::InvalidIdentity(why) => {
            match why {
                InvalidIdentity::EmptyKind | InvalidIdentity::EmptyIdentity | InvalidIdentity::Nul => {}
                InvalidIdentity::TooLong(bytes) => is::<usize>(bytes),
            }
            false
        }
        RequestError::TooLarge { bytes: count, limit } | RequestError::BatchTooLong { messages: count, limit } => {
            is::<(usize, usize)>((count, limit));
            false
        }
        RequestError::UnexpectedReply { expected, problem } => {
            is::<(String, String)>((expected, problem));
            true
        }
        RequestError::Overloaded | RequestError::NotRunning => false,
        _ => panic!("none of them"),
    }
}

fn unresolved(why: Unresolved) {
    match why {
        Unresolved::UnknownKind
        | Unresolved::NotOwner
        | Unresolved::ShuttingDown
        | Unresolved::NotStarted
        | Unresolved::Overloaded => {}
        Unresolved::Unavailable(text) | Unresolved::Unreachable(text) | Unresolved::ActivationFailed(text) => {
            is::<String>(text);
        }
        _ => {}
    }
}

fn refused(reason: NotDeliveredReason) {
    match reason {
        NotDeliveredReason::Unspecified
        | NotDeliveredReason::NoSuchActivation
        | NotDeliveredReason::Stopping
        | NotDeliveredReason::Overloaded
        | NotDeliveredReason::Expired
        | NotDeliveredReason::UnknownActor
        | NotDeliveredReason::ShuttingDown
        | NotDeliveredReason::NotStarted
        | NotDeliveredReason::Malformed
        | NotDeliveredReason::Unauthorized
        | NotDeliveredReason::Blocked
        | NotDeliveredReason::Unreachable
        | NotDeliveredReason::TryAgain => {}
        _ => {}
    }
}

#[test]
fn an_error_says_whether_the_grain_may_have_run() {
    let after = Duration::from_secs(1);
    let refused = Undelivered::Refused { reason: NotDeliveredReason::Overloaded, detail: String::new() };
    for error in [
        RequestError::Rejected(GrainError::internal("broken")),
        RequestError::NotDelivered { reason: refused, attempts: 1 },
        RequestError::NotDelivered { reason: Undelivered::DeadlinePassed { after }, attempts: 1 },
        RequestError::NotDelivered { reason: Undelivered::Unresolved(Unresolved::NotOwner), attempts: 1 },
        RequestError::UnknownKind { kind: "a".into() },
        RequestError::CallCycle { path: vec![ClusterIdentity::new("a", "b")] },
        RequestError::UnknownOutcome { detail: String::new() },
        RequestError::Overloaded,
        RequestError::DeadlineExceeded { after },
        RequestError::from(InvalidIdentity::EmptyKind),
        RequestError::TooLarge { bytes: 2, limit: 1 },
        RequestError::BatchTooLong { messages: 2, limit: 1 },
        RequestError::UnexpectedReply { expected: String::new(), problem: String::new() },
        RequestError::from(NotRunning),
    ] {
        let may_have_run: bool = error.may_have_run();
        let code = GrainError::from(error.clone()).code;
        let expected = match &error {
            RequestError::Rejected(_) => ErrorCode::Internal,
            _ if may_have_run => ErrorCode::Unknown,
            _ => ErrorCode::Aborted,
        };
        assert_eq!((code, take_apart(error)), (expected, may_have_run));
    }
}

#[test]
fn error_codes_have_their_names() {
    for (code, name) in [
        (ErrorCode::Unimplemented, "UNIMPLEMENTED"),
        (ErrorCode::InvalidArgument, "INVALID_ARGUMENT"),
        (ErrorCode::FailedPrecondition, "FAILED_PRECONDITION"),
        (ErrorCode::NotFound, "NOT_FOUND"),
        (ErrorCode::Internal, "INTERNAL"),
        (ErrorCode::Unavailable, "UNAVAILABLE"),
        (ErrorCode::Aborted, "ABORTED"),
        (ErrorCode::Unknown, "UNKNOWN"),
        (ErrorCode::ReplyTooLarge, "REPLY_TOO_LARGE"),
        (ErrorCode::Panicked, "PANICKED"),
        (ErrorCode::Other("SOLD_OUT".into()), "SOLD_OUT"),
    ] {
        let text: &str = code.as_str();
        assert_eq!((text, &*code.to_string()), (name, name));
        assert_eq!(ErrorCode::from(name.to_owned()), code);
    }
    let error: GrainError = GrainError::new(ErrorCode::NotFound, "none").with("shelf", "3");
    let details = BTreeMap::from([("shelf".to_owned(), "3".to_owned())]);
    assert_eq!(error, GrainError { code: ErrorCode::NotFound, message: "none".into(), details });
}

#[test]
fn other_errors_become_those_of_a_grain() {
    let malformed = u64::decode(&b"\xff"[..]).unwrap_err();
    let unknown = DecodeError::OtherMessage { name: "a".into() };
    assert_eq!(GrainError::from(unknown).code, ErrorCode::Unimplemented);
    let malformed = DecodeError::Malformed { name: "a".into(), source: malformed };
    match &malformed {
        DecodeError::OtherMessage { name } => is::<&String>(name),
        DecodeError::Malformed { name, source } => is::<(&String, &prost::DecodeError)>((name, source)),
        _ => {}
    }
    assert_eq!(GrainError::from(malformed).code, ErrorCode::InvalidArgument);
    for (error, code) in [
        (StorageError::StaleWriter, ErrorCode::Aborted),
        (StorageError::Unavailable("off".into()), ErrorCode::Unavailable),
        (StorageError::Failed("off".into()), ErrorCode::Unknown),
        (StorageError::NoStorage, ErrorCode::Internal),
    ] {
        assert_eq!(GrainError::from(error).code, code);
    }
}
