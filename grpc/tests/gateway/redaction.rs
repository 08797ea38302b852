//! `Gateway::redact_errors`. `http/tests/api/errors.rs` has the table of all errors.

use std::sync::{Arc, Mutex};

use futures_util::{Stream, stream};
use gristmill::{ClusterActor, ClusterConfig, GrainError, MemoryNetwork, ProtoService};
use gristmill_grpc::Gateway;
use tonic::client::Grpc;
use tonic::service::Routes;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::summary;

#[gristmill::grain]
trait Vault {
    async fn fail(&self, code: String) -> Result<u32, GrainError>;
    async fn open(&self, code: String) -> Result<impl Stream<Item = Result<u32, GrainError>>, GrainError>;
    async fn end(&self, code: String) -> Result<impl Stream<Item = Result<u32, GrainError>>, GrainError>;
}

impl ProtoService for VaultClient {
    const SERVICE: &str = "test.Vault";
    const METHODS: &[(&str, &str, bool)] = &[("Fail", "fail", false)];
    const STREAMING_METHODS: &[(&str, &str, bool)] = &[("Open", "open", false), ("End", "end", false)];
    const DESCRIPTORS: &[u8] = &[];
}

struct Failing;

impl Vault for Failing {
    async fn fail(&self, code: String) -> Result<u32, GrainError> {
        Err(error(code))
    }

    async fn open(&self, code: String) -> Result<impl Stream<Item = Result<u32, GrainError>> + 'static, GrainError> {
        Err::<stream::Empty<_>, _>(error(code))
    }

    async fn end(&self, code: String) -> Result<impl Stream<Item = Result<u32, GrainError>> + 'static, GrainError> {
        Ok(stream::iter([Ok(1), Err(error(code))]))
    }
}

fn error(code: String) -> GrainError {
    match code.as_str() {
        "constraint" => error("FAILED_PRECONDITION".into()).with("constraint", "no_debts"),
        _ => GrainError::new(code.into(), "secret").with("table", "accounts"),
    }
}

/// On the wire, a unary call is a stream with one message.
async fn last_status(routes: &Routes, method: &str, code: &str) -> Status {
    let mut request = Request::new(code.to_owned());
    request.metadata_mut().insert("grain", "a".parse().unwrap());
    let path = format!("/test.Vault/{method}").parse().unwrap();
    let read = async {
        let codec = ProstCodec::<String, u32>::default();
        let mut items = Grpc::new(routes.clone()).server_streaming(request, path, codec).await?.into_inner();
        while items.message().await?.is_some() {}
        Ok(())
    };
    read.await.unwrap_err()
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl<S: tracing::Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if event.metadata().target().starts_with("gristmill_grpc") {
            self.0.lock().unwrap().push_str(&format!("{event:?}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn private_texts_are_logged_instead_of_sent() {
    let log = Log::default();
    let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(log.clone()));
    let config = ClusterConfig::builder("test").network(Arc::new(MemoryNetwork::new().host("a"))).listen("a:7");
    let config = config.kind(Failing::kind(|| Failing)).build().unwrap();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let plain = Gateway::new(&context).service::<VaultClient>().routes().unwrap();
    let redacting = Gateway::new(&context).service::<VaultClient>().redact_errors().routes().unwrap();

    for (code, expected, is_public) in [
        ("INVALID_ARGUMENT", "InvalidArgument", true),
        ("NOT_FOUND", "NotFound", true),
        ("FAILED_PRECONDITION", "FailedPrecondition", true),
        ("ALREADY_EXISTS", "AlreadyExists", true),
        ("PERMISSION_DENIED", "PermissionDenied", true),
        ("UNAUTHENTICATED", "Unauthenticated", true),
        ("OUT_OF_RANGE", "OutOfRange", true),
        ("DATA_LOSS", "DataLoss", true),
        ("constraint", "FailedPrecondition", false),
        ("REPLY_TOO_LARGE", "ResourceExhausted", false),
        ("UNIMPLEMENTED", "Unimplemented", false),
        ("UNAVAILABLE", "Unavailable", false),
        ("ABORTED", "Aborted", false),
        ("UNKNOWN", "Unknown", false),
        ("INTERNAL", "Internal", false),
    ] {
        for method in ["Fail", "Open", "End"] {
            let full = last_status(&plain, method, code).await;
            let redacted = last_status(&redacting, method, code).await;
            let logged = std::mem::take(&mut *log.0.lock().unwrap());
            let case = format!("{method} {code}: {full:?} {redacted:?} {logged}");

            assert_eq!(format!("{:?}", full.code()), expected, "{case}");
            assert!(full.message().contains("secret"), "{case}");
            assert_eq!(redacted.message().contains("secret"), is_public, "{case}");
            assert_eq!(redacted.metadata().get_bin("grain-detail-bin").is_some(), is_public, "{case}");
            assert_eq!(logged.contains("secret"), !is_public, "{case}");
            assert_eq!(redacted.metadata().get("grain-code"), full.metadata().get("grain-code"), "{case}");
            assert_eq!(summary::<()>(Err(redacted)), summary::<()>(Err(full)), "{case}");
        }
    }
}
