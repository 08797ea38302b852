//! `gristmill`.

use crate::type_of;

const _: () = {
    use gristmill::Call;
    fn name<'a>(this: &Call<'a>) {
        type_of(&Call::<'a>::name(this)).is::<&str>();
    }
    fn is<'a, M: prost::Name>(this: &Call<'a>) {
        type_of(&Call::<'a>::is::<M>(this)).is::<bool>();
    }
    fn decode<'a, M: prost::Message + prost::Name + Default>(this: &Call<'a>) {
        type_of(&Call::<'a>::decode::<M>(this)).is::<Result<M, gristmill::calls::DecodeError>>();
    }
    fn data<'a>(this: &Call<'a>) {
        type_of(&Call::<'a>::data(this)).is::<bytes::Bytes>();
    }
    fn metadata<'a, T: gristmill::calls::MetadataValue>(this: &Call<'a>, key: gristmill::calls::MetadataKey<T>) {
        type_of(&Call::<'a>::metadata::<T>(this, key)).is::<Option<T>>();
    }
    fn traceparent<'a>(this: &Call<'a>) {
        type_of(&Call::<'a>::traceparent(this)).is::<Option<&str>>();
    }
    fn tracestate<'a>(this: &Call<'a>) {
        type_of(&Call::<'a>::tracestate(this)).is::<Option<&str>>();
    }
    fn time_left<'a>(this: &Call<'a>) {
        type_of(&Call::<'a>::time_left(this)).is::<Option<std::time::Duration>>();
    }
};

const _: () = {
    use gristmill::calls::DecodeError;
    fn public_fields(this: &DecodeError) {
        if let DecodeError::OtherMessage { name, .. } = this {
            type_of(name).is::<String>();
        }
        if let DecodeError::Malformed { name, source, .. } = this {
            type_of(name).is::<String>();
            type_of(source).is::<prost::DecodeError>();
        }
        if let DecodeError::InvalidJson { problem, .. } = this {
            type_of(problem).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::Reply;
    fn message<M: prost::Message + prost::Name>(message: &M) {
        type_of(&Reply::message::<M>(message)).is::<Result<Reply, gristmill::GrainError>>();
    }
    fn empty() {
        type_of(&Reply::empty()).is::<Result<Reply, gristmill::GrainError>>();
    }
    fn encoded(name: impl AsRef<str>, data: bytes::Bytes) {
        type_of(&Reply::encoded(name, data)).is::<Reply>();
    }
    fn name(this: &Reply) {
        type_of(&Reply::name(this)).is::<&str>();
    }
    fn data(this: &Reply) {
        type_of(&Reply::data(this)).is::<bytes::Bytes>();
    }
};

const _: () = {
    use gristmill::CallError;
    fn public_fields<E>(this: &CallError<E>) {
        if let CallError::Refused(field_0) = this {
            type_of(field_0).is::<E>();
        }
        if let CallError::Failed(field_0) = this {
            type_of(field_0).is::<gristmill::RequestError>();
        }
    }
    fn failed(cause: impl std::fmt::Display) {
        type_of(&CallError::failed(cause)).is::<CallError>();
    }
    fn refusal<E>(this: &CallError<E>) {
        type_of(&CallError::<E>::refusal(this)).is::<Option<&E>>();
    }
    fn may_have_committed<E>(this: &CallError<E>) {
        type_of(&CallError::<E>::may_have_committed(this)).is::<bool>();
    }
    fn is_final<E>(this: &CallError<E>) {
        type_of(&CallError::<E>::is_final(this)).is::<bool>();
    }
    fn map_refusal<E, F>(this: CallError<E>, convert: impl FnOnce(E) -> F) {
        type_of(&CallError::<E>::map_refusal::<F>(this, convert)).is::<CallError<F>>();
    }
};

const _: () = {
    use gristmill::ErrorCode;
    fn public_fields(this: &ErrorCode) {
        if let ErrorCode::Other(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
    fn as_str(this: &ErrorCode) {
        type_of(&ErrorCode::as_str(this)).is::<&str>();
    }
};

const _: () = {
    use gristmill::GrainError;
    fn public_fields(this: &GrainError) {
        type_of(&this.code).is::<gristmill::ErrorCode>();
        type_of(&this.message).is::<String>();
        type_of(&this.details).is::<std::collections::BTreeMap<String, String>>();
    }
    fn new(code: gristmill::ErrorCode, message: impl Into<String>) {
        type_of(&GrainError::new(code, message)).is::<GrainError>();
    }
    fn internal(cause: impl std::fmt::Display) {
        type_of(&GrainError::internal(cause)).is::<GrainError>();
    }
    fn permission_denied(message: impl Into<String>) {
        type_of(&GrainError::permission_denied(message)).is::<GrainError>();
    }
    fn with(this: GrainError, key: impl Into<String>, value: impl Into<String>) {
        type_of(&GrainError::with(this, key, value)).is::<GrainError>();
    }
};

const _: () = {
    use gristmill::calls::MetadataKey;
    fn new<T: gristmill::calls::MetadataValue>(name: &'static str) {
        type_of(&MetadataKey::<T>::new(name)).is::<MetadataKey<T>>();
    }
    fn name<T>(this: MetadataKey<T>) {
        type_of(&MetadataKey::<T>::name(this)).is::<&'static str>();
    }
};

const _: () = {
    use gristmill::report::Outcome;
    fn is_valid(value: i32) {
        type_of(&Outcome::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Outcome::from_i32(value)).is::<Option<Outcome>>();
    }
    fn name(this: Outcome) {
        type_of(&Outcome::name(this)).is::<&'static str>();
    }
    fn is_failure(this: Outcome) {
        type_of(&Outcome::is_failure(this)).is::<bool>();
    }
    fn may_have_run(this: Outcome) {
        type_of(&Outcome::may_have_run(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill::RequestError;
    fn public_fields(this: &RequestError) {
        if let RequestError::Rejected(field_0) = this {
            type_of(field_0).is::<gristmill::GrainError>();
        }
        if let RequestError::NotDelivered { reason, attempts, .. } = this {
            type_of(reason).is::<gristmill::calls::Undelivered>();
            type_of(attempts).is::<u32>();
        }
        if let RequestError::UnknownKind { kind, .. } = this {
            type_of(kind).is::<gristmill::calls::KindName>();
        }
        if let RequestError::CallCycle { path, .. } = this {
            type_of(path).is::<Vec<gristmill::ClusterIdentity>>();
        }
        if let RequestError::UnknownOutcome { detail, .. } = this {
            type_of(detail).is::<String>();
        }
        if let RequestError::DeadlineExceeded { after, .. } = this {
            type_of(after).is::<std::time::Duration>();
        }
        if let RequestError::InvalidIdentity(field_0) = this {
            type_of(field_0).is::<gristmill::calls::InvalidIdentity>();
        }
        if let RequestError::TooLarge { bytes, limit, .. } = this {
            type_of(bytes).is::<usize>();
            type_of(limit).is::<usize>();
        }
        if let RequestError::BatchTooLong { messages, limit, .. } = this {
            type_of(messages).is::<usize>();
            type_of(limit).is::<usize>();
        }
        if let RequestError::UnexpectedReply { expected, problem, .. } = this {
            type_of(expected).is::<String>();
            type_of(problem).is::<String>();
        }
        if let RequestError::InvalidArguments { method, problem, .. } = this {
            type_of(method).is::<String>();
            type_of(problem).is::<String>();
        }
        if let RequestError::MetadataTooLarge { bytes, limit, .. } = this {
            type_of(bytes).is::<usize>();
            type_of(limit).is::<usize>();
        }
        if let RequestError::StreamInterrupted { detail, .. } = this {
            type_of(detail).is::<String>();
        }
    }
    fn may_have_run(this: &RequestError) {
        type_of(&RequestError::may_have_run(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill::calls::Undelivered;
    fn public_fields(this: &Undelivered) {
        if let Undelivered::Unresolved(field_0) = this {
            type_of(field_0).is::<gristmill::calls::Unresolved>();
        }
        if let Undelivered::Refused { reason, detail, .. } = this {
            type_of(reason).is::<gristmill::calls::NotDeliveredReason>();
            type_of(detail).is::<String>();
        }
        if let Undelivered::DeadlinePassed { after, .. } = this {
            type_of(after).is::<std::time::Duration>();
        }
    }
};

const _: () = {
    use gristmill::monitoring::Propagator;
    fn traceparent<This: Propagator>(this: &This, span: &tracing::Span) {
        type_of(&This::traceparent(this, span)).is::<Option<String>>();
    }
    fn set_parent<This: Propagator>(this: &This, span: &tracing::Span, traceparent: &str) {
        type_of(&This::set_parent(this, span, traceparent)).is::<()>();
    }
    fn tracestate<This: Propagator>(this: &This, span: &tracing::Span) {
        type_of(&This::tracestate(this, span)).is::<Option<String>>();
    }
    fn set_parent_with_tracestate<This: Propagator>(
        this: &This,
        span: &tracing::Span,
        traceparent: &str,
        tracestate: &str,
    ) {
        type_of(&This::set_parent_with_tracestate(this, span, traceparent, tracestate)).is::<()>();
    }
    fn add_link<This: Propagator>(this: &This, span: &tracing::Span, traceparent: &str, tracestate: &str) {
        type_of(&This::add_link(this, span, traceparent, tracestate)).is::<()>();
    }
};

const _: () = {
    use gristmill::Cluster;
    fn actor(this: &Cluster) {
        type_of(&Cluster::actor(this)).is::<&ractor::ActorRef<gristmill::ClusterMessage>>();
    }
    async fn shutdown(this: &Cluster, how: gristmill::Shutdown) {
        type_of(&Cluster::shutdown(this, how).await).is::<Result<(), gristmill::ShutdownError>>();
    }
    async fn ended(this: &Cluster) {
        type_of(&Cluster::ended(this).await).is::<Result<(), gristmill::ShutdownError>>();
    }
};

const _: () = {
    use gristmill::ClusterActor;
    async fn start_member(config: gristmill::ClusterConfig) {
        type_of(&ClusterActor::start_member(config).await)
            .is::<Result<(gristmill::Cluster, gristmill::ClusterContext), gristmill::StartError>>();
    }
    async fn start_client(config: gristmill::ClusterConfig) {
        type_of(&ClusterActor::start_client(config).await)
            .is::<Result<(gristmill::Cluster, gristmill::ClusterContext), gristmill::StartError>>();
    }
};

const _: () = {
    use gristmill::ClusterArguments;
    fn member(config: gristmill::ClusterConfig) {
        type_of(&ClusterArguments::member(config)).is::<ClusterArguments>();
    }
    fn client(config: gristmill::ClusterConfig) {
        type_of(&ClusterArguments::client(config)).is::<ClusterArguments>();
    }
};

const _: () = {
    use gristmill::ClusterMessage;
    fn public_fields(this: &ClusterMessage) {
        if let ClusterMessage::Context(field_0) = this {
            type_of(field_0).is::<ractor::RpcReplyPort<gristmill::ClusterContext>>();
        }
        if let ClusterMessage::Shutdown(field_0, field_1) = this {
            type_of(field_0).is::<gristmill::Shutdown>();
            type_of(field_1).is::<ractor::RpcReplyPort<Result<(), gristmill::ShutdownError>>>();
        }
    }
};

const _: () = {
    use gristmill::Shutdown;
    fn graceful(grace: std::time::Duration) {
        type_of(&Shutdown::graceful(grace)).is::<Shutdown>();
    }
    fn immediate() {
        type_of(&Shutdown::immediate()).is::<Shutdown>();
    }
};

const _: () = {
    use gristmill::ShutdownError;
    fn public_fields(this: &ShutdownError) {
        if let ShutdownError::Fenced(field_0) = this {
            type_of(field_0).is::<gristmill::membership::FenceReason>();
        }
        if let ShutdownError::PartFailed { part, reason, .. } = this {
            type_of(part).is::<&'static str>();
            type_of(reason).is::<String>();
        }
        if let ShutdownError::StorageInUse { by, .. } = this {
            type_of(by).is::<String>();
        }
        if let ShutdownError::CutOff { grains, .. } = this {
            type_of(grains).is::<usize>();
        }
        if let ShutdownError::Stuck { part, .. } = this {
            type_of(part).is::<&'static str>();
        }
    }
};

const _: () = {
    use gristmill::StartError;
    fn public_fields(this: &StartError) {
        if let StartError::Config(field_0) = this {
            type_of(field_0).is::<gristmill::ConfigError>();
        }
        if let StartError::Listen { address, source, .. } = this {
            type_of(address).is::<String>();
            type_of(source).is::<std::io::Error>();
        }
        if let StartError::Provider(field_0) = this {
            type_of(field_0).is::<gristmill::discovery::ProviderError>();
        }
        if let StartError::Join(field_0) = this {
            type_of(field_0).is::<gristmill::membership::JoinError>();
        }
        if let StartError::NoMember(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let StartError::StorageInUse { by, .. } = this {
            type_of(by).is::<String>();
        }
        if let StartError::OtherStorage { member, .. } = this {
            type_of(member).is::<String>();
        }
        if let StartError::Part { part, reason, .. } = this {
            type_of(part).is::<&'static str>();
            type_of(reason).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::ClusterConfig;
    fn builder(name: impl Into<String>) {
        type_of(&ClusterConfig::builder(name)).is::<gristmill::ClusterConfigBuilder>();
    }
    fn name(this: &ClusterConfig) {
        type_of(&ClusterConfig::name(this)).is::<&str>();
    }
    fn events(this: &ClusterConfig) {
        type_of(&ClusterConfig::events(this)).is::<gristmill::monitoring::EventStream>();
    }
    fn health(this: &ClusterConfig) {
        type_of(&ClusterConfig::health(this)).is::<gristmill::monitoring::Health>();
    }
};

const _: () = {
    use gristmill::ClusterConfigBuilder;
    fn listen(this: ClusterConfigBuilder, address: impl Into<String>) {
        type_of(&ClusterConfigBuilder::listen(this, address)).is::<ClusterConfigBuilder>();
    }
    fn advertise(this: ClusterConfigBuilder, address: impl Into<gristmill::network::Address>) {
        type_of(&ClusterConfigBuilder::advertise(this, address)).is::<ClusterConfigBuilder>();
    }
    fn health_checks(this: ClusterConfigBuilder, address: impl Into<String>) {
        type_of(&ClusterConfigBuilder::health_checks(this, address)).is::<ClusterConfigBuilder>();
    }
    fn seeds<A: Into<gristmill::network::Address>>(this: ClusterConfigBuilder, addresses: impl IntoIterator<Item = A>) {
        type_of(&ClusterConfigBuilder::seeds::<A>(this, addresses)).is::<ClusterConfigBuilder>();
    }
    fn provider(this: ClusterConfigBuilder, provider: impl gristmill::discovery::ClusterProvider) {
        type_of(&ClusterConfigBuilder::provider(this, provider)).is::<ClusterConfigBuilder>();
    }
    fn kind(this: ClusterConfigBuilder, kind: gristmill::Kind) {
        type_of(&ClusterConfigBuilder::kind(this, kind)).is::<ClusterConfigBuilder>();
    }
    fn intercept(
        this: ClusterConfigBuilder,
        interceptor: impl Fn(&gristmill::hosting::IncomingCall<'_>) -> Result<(), gristmill::GrainError>
        + Send
        + Sync
        + 'static,
    ) {
        type_of(&ClusterConfigBuilder::intercept(this, interceptor)).is::<ClusterConfigBuilder>();
    }
    fn weight(this: ClusterConfigBuilder, weight: std::num::NonZeroU32) {
        type_of(&ClusterConfigBuilder::weight(this, weight)).is::<ClusterConfigBuilder>();
    }
    fn secret(this: ClusterConfigBuilder, secret: impl AsRef<[u8]>) {
        type_of(&ClusterConfigBuilder::secret(this, secret)).is::<ClusterConfigBuilder>();
    }
    fn former_secret(this: ClusterConfigBuilder, secret: impl AsRef<[u8]>) {
        type_of(&ClusterConfigBuilder::former_secret(this, secret)).is::<ClusterConfigBuilder>();
    }
    fn certificates(this: ClusterConfigBuilder, certificates: gristmill::network::Certificates) {
        type_of(&ClusterConfigBuilder::certificates(this, certificates)).is::<ClusterConfigBuilder>();
    }
    fn require_encryption(this: ClusterConfigBuilder) {
        type_of(&ClusterConfigBuilder::require_encryption(this)).is::<ClusterConfigBuilder>();
    }
    fn insecure(this: ClusterConfigBuilder) {
        type_of(&ClusterConfigBuilder::insecure(this)).is::<ClusterConfigBuilder>();
    }
    fn timing(this: ClusterConfigBuilder, timing: gristmill::Timing) {
        type_of(&ClusterConfigBuilder::timing(this, timing)).is::<ClusterConfigBuilder>();
    }
    fn downing(this: ClusterConfigBuilder, downing: gristmill::membership::Downing) {
        type_of(&ClusterConfigBuilder::downing(this, downing)).is::<ClusterConfigBuilder>();
    }
    fn witness(this: ClusterConfigBuilder) {
        type_of(&ClusterConfigBuilder::witness(this)).is::<ClusterConfigBuilder>();
    }
    fn on_eviction(this: ClusterConfigBuilder, what: gristmill::membership::OnEviction) {
        type_of(&ClusterConfigBuilder::on_eviction(this, what)).is::<ClusterConfigBuilder>();
    }
    fn transport(this: ClusterConfigBuilder, transport: gristmill::network::TransportConfig) {
        type_of(&ClusterConfigBuilder::transport(this, transport)).is::<ClusterConfigBuilder>();
    }
    fn request_timeout(this: ClusterConfigBuilder, timeout: std::time::Duration) {
        type_of(&ClusterConfigBuilder::request_timeout(this, timeout)).is::<ClusterConfigBuilder>();
    }
    fn pid_cache(this: ClusterConfigBuilder, entries: std::num::NonZeroUsize) {
        type_of(&ClusterConfigBuilder::pid_cache(this, entries)).is::<ClusterConfigBuilder>();
    }
    fn storage(this: ClusterConfigBuilder, storage: impl gristmill::storage::GrainStorage) {
        type_of(&ClusterConfigBuilder::storage(this, storage)).is::<ClusterConfigBuilder>();
    }
    fn max_state_size(this: ClusterConfigBuilder, bytes: usize) {
        type_of(&ClusterConfigBuilder::max_state_size(this, bytes)).is::<ClusterConfigBuilder>();
    }
    fn idempotency_retention(this: ClusterConfigBuilder, retention: std::time::Duration) {
        type_of(&ClusterConfigBuilder::idempotency_retention(this, retention)).is::<ClusterConfigBuilder>();
    }
    fn event_buffer(this: ClusterConfigBuilder, events: std::num::NonZeroUsize) {
        type_of(&ClusterConfigBuilder::event_buffer(this, events)).is::<ClusterConfigBuilder>();
    }
    fn metrics(this: ClusterConfigBuilder, on: bool) {
        type_of(&ClusterConfigBuilder::metrics(this, on)).is::<ClusterConfigBuilder>();
    }
    fn version(this: ClusterConfigBuilder, version: impl Into<String>) {
        type_of(&ClusterConfigBuilder::version(this, version)).is::<ClusterConfigBuilder>();
    }
    fn traces(this: ClusterConfigBuilder, propagator: impl gristmill::monitoring::Propagator) {
        type_of(&ClusterConfigBuilder::traces(this, propagator)).is::<ClusterConfigBuilder>();
    }
    fn network(this: ClusterConfigBuilder, network: std::sync::Arc<dyn gristmill::network::Network>) {
        type_of(&ClusterConfigBuilder::network(this, network)).is::<ClusterConfigBuilder>();
    }
    fn build(this: ClusterConfigBuilder) {
        type_of(&ClusterConfigBuilder::build(this)).is::<Result<gristmill::ClusterConfig, gristmill::ConfigError>>();
    }
};

const _: () = {
    use gristmill::ConfigError;
    fn public_fields(this: &ConfigError) {
        type_of(&this.field).is::<&'static str>();
        type_of(&this.value).is::<String>();
        type_of(&this.rule).is::<&'static str>();
    }
};

const _: () = {
    use gristmill::Grain;
    fn on_activate<This: Grain>(
        this: &mut This,
        context: &gristmill::GrainContext,
    ) -> impl Future<Output = Result<(), gristmill::GrainError>> + Send {
        This::on_activate(this, context)
    }
    fn receive<This: Grain>(
        this: &mut This,
        call: gristmill::Call<'_>,
        context: &gristmill::GrainContext,
    ) -> impl Future<Output = Result<gristmill::Reply, gristmill::GrainError>> + Send {
        This::receive(this, call, context)
    }
    fn on_deactivate<This: Grain>(
        this: &mut This,
        reason: gristmill::hosting::DeactivationReason,
        context: &gristmill::GrainContext,
    ) -> impl Future<Output = ()> + Send {
        This::on_deactivate(this, reason, context)
    }
};

const _: () = {
    use gristmill::GrainContext;
    async fn remind(this: &GrainContext, method: &str, after: std::time::Duration) {
        type_of(&GrainContext::remind(this, method, after).await)
            .is::<Result<gristmill::storage::Reminder, gristmill::storage::StorageError>>();
    }
    async fn remind_every(this: &GrainContext, method: &str, period: std::time::Duration) {
        type_of(&GrainContext::remind_every(this, method, period).await)
            .is::<Result<(), gristmill::storage::StorageError>>();
    }
    async fn cancel_reminder(this: &GrainContext, method: &str) {
        type_of(&GrainContext::cancel_reminder(this, method).await)
            .is::<Result<(), gristmill::storage::StorageError>>();
    }
    async fn reminders(this: &GrainContext) {
        type_of(&GrainContext::reminders(this).await)
            .is::<Result<Vec<gristmill::storage::Reminder>, gristmill::storage::StorageError>>();
    }
    fn timer(this: &GrainContext, method: &'static str, period: std::time::Duration) {
        type_of(&GrainContext::timer(this, method, period)).is::<tokio::task::AbortHandle>();
    }
    fn identity(this: &GrainContext) {
        type_of(&GrainContext::identity(this)).is::<&gristmill::ClusterIdentity>();
    }
    fn activation(this: &GrainContext) {
        type_of(&GrainContext::activation(this)).is::<gristmill::hosting::ActivationId>();
    }
    fn epoch(this: &GrainContext) {
        type_of(&GrainContext::epoch(this)).is::<gristmill::hosting::ActivationEpoch>();
    }
    fn time_of_day(this: &GrainContext) {
        type_of(&GrainContext::time_of_day(this)).is::<std::time::SystemTime>();
    }
    fn metadata<T: gristmill::calls::MetadataValue>(this: &GrainContext, key: gristmill::calls::MetadataKey<T>) {
        type_of(&GrainContext::metadata::<T>(this, key)).is::<Option<T>>();
    }
    fn cluster(this: &GrainContext) {
        type_of(&GrainContext::cluster(this)).is::<&gristmill::ClusterContext>();
    }
    fn spawn(this: &GrainContext, work: impl Future<Output = ()> + Send + 'static) {
        type_of(&GrainContext::spawn(this, work)).is::<tokio::task::AbortHandle>();
    }
    async fn query(this: &GrainContext, sql: gristmill::storage::Sql) {
        type_of(&GrainContext::query(this, sql).await)
            .is::<Result<Vec<gristmill::storage::SqlRow>, gristmill::storage::StorageError>>();
    }
    fn stop(this: &GrainContext) {
        type_of(&GrainContext::stop(this)).is::<()>();
    }
};

const _: () = {
    use gristmill::Rows;
    async fn open<K: gristmill::query::Key, M: prost::Message + Default>(
        context: &gristmill::GrainContext,
        name: &str,
    ) {
        type_of(&Rows::<K, M>::open(context, name).await).is::<Result<Rows<K, M>, gristmill::storage::StorageError>>();
    }
    fn insert<K: gristmill::query::Key, M: prost::Message + Default>(
        this: &Rows<K, M>,
        turn: &gristmill::Turn,
        key: &K,
        message: &M,
    ) {
        type_of(&Rows::<K, M>::insert(this, turn, key, message)).is::<()>();
    }
    fn remove<K: gristmill::query::Key, M: prost::Message + Default>(
        this: &Rows<K, M>,
        turn: &gristmill::Turn,
        key: &K,
    ) {
        type_of(&Rows::<K, M>::remove(this, turn, key)).is::<()>();
    }
    async fn get<K: gristmill::query::Key, M: prost::Message + Default>(this: &Rows<K, M>, key: &K) {
        type_of(&Rows::<K, M>::get(this, key).await).is::<Result<Option<M>, gristmill::storage::StorageError>>();
    }
    async fn ascending<K: gristmill::query::Key, M: prost::Message + Default>(
        this: &Rows<K, M>,
        keys: impl std::ops::RangeBounds<K>,
        limit: usize,
    ) {
        type_of(&Rows::<K, M>::ascending(this, keys, limit).await)
            .is::<Result<Vec<(K, M)>, gristmill::storage::StorageError>>();
    }
    async fn descending<K: gristmill::query::Key, M: prost::Message + Default>(
        this: &Rows<K, M>,
        keys: impl std::ops::RangeBounds<K>,
        limit: usize,
    ) {
        type_of(&Rows::<K, M>::descending(this, keys, limit).await)
            .is::<Result<Vec<(K, M)>, gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::State;
    async fn load<T: prost::Message + Default + Clone, const SCHEMA: u32, const READS: u32>(
        context: &gristmill::GrainContext,
    ) {
        type_of(&State::<T, SCHEMA, READS>::load(context).await)
            .is::<Result<State<T, SCHEMA, READS>, gristmill::storage::StorageError>>();
    }
    fn is_saved<T: prost::Message + Default + Clone, const SCHEMA: u32, const READS: u32>(
        this: &State<T, SCHEMA, READS>,
    ) {
        type_of(&State::<T, SCHEMA, READS>::is_saved(this)).is::<bool>();
    }
    async fn save<T: prost::Message + Default + Clone, const SCHEMA: u32, const READS: u32>(
        this: &mut State<T, SCHEMA, READS>,
        change: impl FnOnce(&mut T),
    ) {
        type_of(&State::<T, SCHEMA, READS>::save(this, change).await)
            .is::<Result<(), gristmill::storage::StorageError>>();
    }
    async fn clear<T: prost::Message + Default + Clone, const SCHEMA: u32, const READS: u32>(
        this: &mut State<T, SCHEMA, READS>,
    ) {
        type_of(&State::<T, SCHEMA, READS>::clear(this).await).is::<Result<(), gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::durable::Later;
    fn named<'a>(this: Later<'a>, name: &str) {
        type_of(&Later::<'a>::named(this, name)).is::<Later<'a>>();
    }
    fn send<'a, C: gristmill::durable::OutgoingCall>(this: Later<'a>, call: C) {
        type_of(&Later::<'a>::send::<C>(this, call)).is::<gristmill::durable::Sent<'a>>();
    }
};

const _: () = {
    use gristmill::durable::Sent;
    fn or<C: gristmill::durable::OutgoingCall>(this: Sent<'_>, call: C) {
        type_of(&Sent::<'_>::or::<C>(this, call)).is::<()>();
    }
};

const _: () = {
    use gristmill::Turn;
    fn send<G, C: gristmill::durable::OutgoingCall>(this: &Turn<G>, call: C) {
        type_of(&Turn::<G>::send::<C>(this, call)).is::<gristmill::durable::Sent<'_>>();
    }
    fn at<G>(this: &Turn<G>, due: std::time::SystemTime) {
        type_of(&Turn::<G>::at(this, due)).is::<gristmill::durable::Later<'_>>();
    }
    fn after<G>(this: &Turn<G>, delay: std::time::Duration) {
        type_of(&Turn::<G>::after(this, delay)).is::<gristmill::durable::Later<'_>>();
    }
    fn cancel<G, C: gristmill::durable::OutgoingCall>(this: &Turn<G>, call: C) {
        type_of(&Turn::<G>::cancel::<C>(this, call)).is::<()>();
    }
    fn cancel_named<G>(this: &Turn<G>, name: &str) {
        type_of(&Turn::<G>::cancel_named(this, name)).is::<()>();
    }
    fn delete_grain<G>(this: &Turn<G>) {
        type_of(&Turn::<G>::delete_grain(this)).is::<()>();
    }
    fn execute<G>(this: &Turn<G>, sql: gristmill::storage::Sql) {
        type_of(&Turn::<G>::execute(this, sql)).is::<()>();
    }
    fn id<G>(this: &Turn<G>) {
        type_of(&Turn::<G>::id(this)).is::<String>();
    }
    fn due<G>(this: &Turn<G>) {
        type_of(&Turn::<G>::due(this)).is::<std::time::SystemTime>();
    }
    fn me<G: gristmill::hosting::GrainState>(this: &Turn<G>) {
        type_of(&Turn::<G>::me(this)).is::<G::Client>();
    }
    fn now<G: gristmill::hosting::GrainState>(this: &Turn<G>) {
        type_of(&Turn::<G>::now(this)).is::<std::time::SystemTime>();
    }
    async fn query<G: gristmill::hosting::GrainState>(this: &Turn<G>, sql: gristmill::storage::Sql) {
        type_of(&Turn::<G>::query(this, sql).await)
            .is::<Result<Vec<gristmill::storage::SqlRow>, gristmill::CallError>>();
    }
    async fn cancelled<G: gristmill::hosting::GrainState>(this: &Turn<G>) {
        type_of(&Turn::<G>::cancelled(this).await).is::<()>();
    }
    fn publish<G, M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(
        this: &Turn<G>,
        topic: &gristmill::pubsub::Topic<M>,
        message: &M,
    ) {
        type_of(&Turn::<G>::publish::<M>(this, topic, message)).is::<()>();
    }
    fn unsubscribe<G: gristmill::hosting::GrainState, M>(this: &Turn<G>, topic: &gristmill::pubsub::Topic<M>) {
        type_of(&Turn::<G>::unsubscribe::<M>(this, topic)).is::<()>();
    }
};

const _: () = {
    use gristmill::hosting::Answer;
    fn send(this: Answer, answer: Result<gristmill::Reply, gristmill::GrainError>) {
        type_of(&Answer::send(this, answer)).is::<()>();
    }
};

const _: () = {
    use gristmill::hosting::HostedCall;
    fn open<T>(this: HostedCall, handle: impl FnOnce(gristmill::Call<'_>, gristmill::hosting::Answer) -> T) {
        type_of(&HostedCall::open::<T>(this, handle)).is::<T>();
    }
};

const _: () = {
    use gristmill::hosting::IncomingCall;
    fn identity(this: &IncomingCall<'_>) {
        type_of(&IncomingCall::<'_>::identity(this)).is::<&gristmill::ClusterIdentity>();
    }
    fn method(this: &IncomingCall<'_>) {
        type_of(&IncomingCall::<'_>::method(this)).is::<&str>();
    }
    fn metadata<T: gristmill::calls::MetadataValue>(this: &IncomingCall<'_>, key: gristmill::calls::MetadataKey<T>) {
        type_of(&IncomingCall::<'_>::metadata::<T>(this, key)).is::<Option<T>>();
    }
    fn name<G: gristmill::hosting::GrainState>(this: &IncomingCall<'_>) {
        type_of(&IncomingCall::<'_>::name::<G>(this)).is::<Option<G::Name>>();
    }
};

const _: () = {
    use gristmill::Kind;
    fn new<G: gristmill::Grain>(
        name: impl Into<gristmill::calls::KindName>,
        factory: impl Fn() -> G + Send + Sync + 'static,
    ) {
        type_of(&Kind::new::<G>(name, factory)).is::<Kind>();
    }
    fn actor<A>(name: impl Into<gristmill::calls::KindName>, factory: impl Fn() -> A + Send + Sync + 'static)
    where
        A: ractor::Actor<Arguments = std::sync::Arc<gristmill::GrainContext>>,
        A::Msg: From<gristmill::hosting::HostedCall>,
    {
        type_of(&Kind::actor::<A>(name, factory)).is::<Kind>();
    }
    fn mailbox(this: Kind, messages: std::num::NonZeroUsize) {
        type_of(&Kind::mailbox(this, messages)).is::<Kind>();
    }
    fn on_panic(this: Kind, policy: gristmill::hosting::OnPanic) {
        type_of(&Kind::on_panic(this, policy)).is::<Kind>();
    }
    fn idle_after(this: Kind, idle: impl Into<Option<std::time::Duration>>) {
        type_of(&Kind::idle_after(this, idle)).is::<Kind>();
    }
    fn activation_timeout(this: Kind, timeout: impl Into<Option<std::time::Duration>>) {
        type_of(&Kind::activation_timeout(this, timeout)).is::<Kind>();
    }
    fn turn_timeout(this: Kind, timeout: impl Into<Option<std::time::Duration>>) {
        type_of(&Kind::turn_timeout(this, timeout)).is::<Kind>();
    }
    fn intercept(
        this: Kind,
        interceptor: impl Fn(&gristmill::hosting::IncomingCall<'_>) -> Result<(), gristmill::GrainError>
        + Send
        + Sync
        + 'static,
    ) {
        type_of(&Kind::intercept(this, interceptor)).is::<Kind>();
    }
    fn name(this: &Kind) {
        type_of(&Kind::name(this)).is::<&gristmill::calls::KindName>();
    }
    fn with<G: gristmill::hosting::GrainState>(services: G::Services) {
        type_of(&Kind::with::<G>(services)).is::<Kind>();
    }
};

const _: () = {
    use gristmill::Collection;
    fn new<K: gristmill::query::Key, V>(name: &'static str)
    where
        V: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
    {
        type_of(&Collection::<K, V>::new(name)).is::<Collection<K, V>>();
    }
    fn writes_prost<K: gristmill::query::Key, V, M: prost::Message + Default + Into<V>>(this: Collection<K, V>)
    where
        V: Clone + Into<M>,
    {
        type_of(&Collection::<K, V>::writes_prost::<M>(this)).is::<Collection<K, V>>();
    }
    fn reads_prost<K: gristmill::query::Key, V, M: prost::Message + Default + Into<V>>(this: Collection<K, V>) {
        type_of(&Collection::<K, V>::reads_prost::<M>(this)).is::<Collection<K, V>>();
    }
    fn insert<K: gristmill::query::Key, V, G: gristmill::hosting::GrainState>(
        this: &Collection<K, V>,
        turn: &gristmill::Turn<G>,
        key: &K,
        value: &V,
    ) {
        type_of(&Collection::<K, V>::insert::<G>(this, turn, key, value)).is::<()>();
    }
    fn remove<K: gristmill::query::Key, V, G: gristmill::hosting::GrainState>(
        this: &Collection<K, V>,
        turn: &gristmill::Turn<G>,
        key: &K,
    ) {
        type_of(&Collection::<K, V>::remove::<G>(this, turn, key)).is::<()>();
    }
    async fn get<K: gristmill::query::Key, V>(
        this: &Collection<K, V>,
        context: &impl gristmill::storage::CollectionReader,
        key: &K,
    ) {
        type_of(&Collection::<K, V>::get(this, context, key).await).is::<Result<Option<V>, gristmill::CallError>>();
    }
    async fn ascending<K: gristmill::query::Key, V>(
        this: &Collection<K, V>,
        context: &impl gristmill::storage::CollectionReader,
        keys: impl std::ops::RangeBounds<K>,
        limit: usize,
    ) {
        type_of(&Collection::<K, V>::ascending(this, context, keys, limit).await)
            .is::<Result<Vec<(K, V)>, gristmill::CallError>>();
    }
    async fn descending<K: gristmill::query::Key, V>(
        this: &Collection<K, V>,
        context: &impl gristmill::storage::CollectionReader,
        keys: impl std::ops::RangeBounds<K>,
        limit: usize,
    ) {
        type_of(&Collection::<K, V>::descending(this, context, keys, limit).await)
            .is::<Result<Vec<(K, V)>, gristmill::CallError>>();
    }
};

const _: () = {
    use gristmill::hosting::GrainState;
    fn name_of<This: GrainState>(client: &This::Client) {
        type_of(&This::name_of(client)).is::<Option<This::Name>>();
    }
};

const _: () = {
    use gristmill::durable::Job;
    async fn step<
        G: gristmill::hosting::GrainState,
        T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
        F,
    >(
        this: &Job<G>,
        name: &str,
        work: impl FnOnce(gristmill::durable::StepContext) -> F,
    ) where
        F: Future<Output = Result<T, gristmill::durable::StepError>>,
    {
        type_of(&Job::<G>::step::<T, F>(this, name, work).await).is::<T>();
    }
    async fn call<
        G: gristmill::hosting::GrainState,
        T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
        E: gristmill::calls::Refusal,
    >(
        this: &Job<G>,
        name: &str,
        request: gristmill::calls::Request<T, E>,
    ) {
        type_of(&Job::<G>::call::<T, E>(this, name, request).await).is::<Result<T, E>>();
    }
    async fn update<
        G: gristmill::hosting::GrainState,
        T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
    >(
        this: &Job<G>,
        name: &str,
        change: impl FnOnce(&mut G, &gristmill::Turn<G>) -> T + Send + 'static,
    ) {
        type_of(&Job::<G>::update::<T>(this, name, change).await).is::<T>();
    }
    async fn until<
        G: gristmill::hosting::GrainState,
        T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
    >(
        this: &Job<G>,
        name: &str,
        timeout: std::time::Duration,
        condition: impl Fn(&G) -> Option<T>,
    ) {
        type_of(&Job::<G>::until::<T>(this, name, timeout, condition).await).is::<Option<T>>();
    }
    async fn sleep<G: gristmill::hosting::GrainState>(this: &Job<G>, name: &str, duration: std::time::Duration) {
        type_of(&Job::<G>::sleep(this, name, duration).await).is::<()>();
    }
    fn name<G: gristmill::hosting::GrainState>(this: &Job<G>) {
        type_of(&Job::<G>::name(this)).is::<&G::Name>();
    }
    fn me<G: gristmill::hosting::GrainState>(this: &Job<G>) {
        type_of(&Job::<G>::me(this)).is::<G::Client>();
    }
    fn identity<G>(this: &Job<G>) {
        type_of(&Job::<G>::identity(this)).is::<&gristmill::ClusterIdentity>();
    }
    fn cluster<G>(this: &Job<G>) {
        type_of(&Job::<G>::cluster(this)).is::<&gristmill::ClusterContext>();
    }
    fn metadata<G, T: gristmill::calls::MetadataValue>(this: &Job<G>, key: gristmill::calls::MetadataKey<T>) {
        type_of(&Job::<G>::metadata::<T>(this, key)).is::<Option<T>>();
    }
};

const _: () = {
    use gristmill::View;
    fn name<G: gristmill::hosting::GrainState>(this: &View<G>) {
        type_of(&View::<G>::name(this)).is::<&G::Name>();
    }
    fn me<G: gristmill::hosting::GrainState>(this: &View<G>) {
        type_of(&View::<G>::me(this)).is::<G::Client>();
    }
    fn now<G: gristmill::hosting::GrainState>(this: &View<G>) {
        type_of(&View::<G>::now(this)).is::<std::time::SystemTime>();
    }
    fn changes<G: gristmill::hosting::GrainState>(
        this: &View<G>,
    ) -> impl futures_util::Stream<Item = std::sync::Arc<G>> + Send + Unpin {
        View::<G>::changes(this)
    }
    async fn query<G: gristmill::hosting::GrainState>(this: &View<G>, sql: gristmill::storage::Sql) {
        type_of(&View::<G>::query(this, sql).await)
            .is::<Result<Vec<gristmill::storage::SqlRow>, gristmill::CallError>>();
    }
    fn identity<G>(this: &View<G>) {
        type_of(&View::<G>::identity(this)).is::<&gristmill::ClusterIdentity>();
    }
    fn cluster<G>(this: &View<G>) {
        type_of(&View::<G>::cluster(this)).is::<&gristmill::ClusterContext>();
    }
    fn metadata<G, T: gristmill::calls::MetadataValue>(this: &View<G>, key: gristmill::calls::MetadataKey<T>) {
        type_of(&View::<G>::metadata::<T>(this, key)).is::<Option<T>>();
    }
};

const _: () = {
    use gristmill::durable::StepContext;
    fn public_fields(this: &StepContext) {
        type_of(&this.key).is::<String>();
        type_of(&this.failures).is::<u32>();
    }
};

const _: () = {
    use gristmill::durable::JobCall;
    fn named(this: JobCall, name: &str) {
        type_of(&JobCall::named(this, name)).is::<JobCall>();
    }
    fn with<V: gristmill::calls::MetadataValue>(this: JobCall, key: gristmill::calls::MetadataKey<V>, value: V) {
        type_of(&JobCall::with::<V>(this, key, value)).is::<JobCall>();
    }
};

const _: () = {
    use gristmill::calls::AsCluster;
    fn as_cluster<This: AsCluster>(this: &This) {
        type_of(&This::as_cluster(this)).is::<&gristmill::ClusterContext>();
    }
};

const _: () = {
    use gristmill::calls::ReadRequest;
    fn deadline<T, E>(this: ReadRequest<T, E>, timeout: std::time::Duration) {
        type_of(&ReadRequest::<T, E>::deadline(this, timeout)).is::<ReadRequest<T, E>>();
    }
    fn with<T, E, V: gristmill::calls::MetadataValue>(
        this: ReadRequest<T, E>,
        key: gristmill::calls::MetadataKey<V>,
        value: V,
    ) {
        type_of(&ReadRequest::<T, E>::with::<V>(this, key, value)).is::<ReadRequest<T, E>>();
    }
};

const _: () = {
    use gristmill::calls::Request;
    fn once<T, E>(this: Request<T, E>, key: impl AsRef<str>) {
        type_of(&Request::<T, E>::once(this, key)).is::<Request<T, E>>();
    }
    fn deadline<T, E>(this: Request<T, E>, timeout: std::time::Duration) {
        type_of(&Request::<T, E>::deadline(this, timeout)).is::<Request<T, E>>();
    }
    fn idempotent<T, E>(this: Request<T, E>) {
        type_of(&Request::<T, E>::idempotent(this)).is::<Request<T, E>>();
    }
    fn with<T, E, V: gristmill::calls::MetadataValue>(
        this: Request<T, E>,
        key: gristmill::calls::MetadataKey<V>,
        value: V,
    ) {
        type_of(&Request::<T, E>::with::<V>(this, key, value)).is::<Request<T, E>>();
    }
    async fn one_way<T, E>(this: Request<T, E>) {
        type_of(&Request::<T, E>::one_way(this).await).is::<Result<(), gristmill::CallError>>();
    }
};

const _: () = {
    use gristmill::calls::ReplyStream;
    async fn next<T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static, E: gristmill::calls::Refusal>(
        this: &mut ReplyStream<T, E>,
    ) {
        type_of(&ReplyStream::<T, E>::next(this).await).is::<Option<Result<T, gristmill::CallError<E>>>>();
    }
};

const _: () = {
    use gristmill::calls::StreamRequest;
    fn deadline<T, E>(this: StreamRequest<T, E>, timeout: std::time::Duration) {
        type_of(&StreamRequest::<T, E>::deadline(this, timeout)).is::<StreamRequest<T, E>>();
    }
    fn with<T, E, V: gristmill::calls::MetadataValue>(
        this: StreamRequest<T, E>,
        key: gristmill::calls::MetadataKey<V>,
        value: V,
    ) {
        type_of(&StreamRequest::<T, E>::with::<V>(this, key, value)).is::<StreamRequest<T, E>>();
    }
};

const _: () = {
    use gristmill::ClusterContext;
    fn id(this: &ClusterContext) {
        type_of(&ClusterContext::id(this)).is::<gristmill::membership::MemberId>();
    }
    fn address(this: &ClusterContext) {
        type_of(&ClusterContext::address(this)).is::<&gristmill::network::Address>();
    }
    fn now(this: &ClusterContext) {
        type_of(&ClusterContext::now(this)).is::<gristmill::membership::Timestamp>();
    }
    fn topology(this: &ClusterContext) {
        type_of(&ClusterContext::topology(this)).is::<std::sync::Arc<gristmill::membership::Topology>>();
    }
    fn owner(this: &ClusterContext, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&ClusterContext::owner(this, identity)).is::<Option<gristmill::membership::Member>>();
    }
    fn health(this: &ClusterContext) {
        type_of(&ClusterContext::health(this)).is::<Result<(), gristmill::monitoring::Unhealthy>>();
    }
    async fn members(this: &ClusterContext) {
        type_of(&ClusterContext::members(this).await)
            .is::<Result<Vec<gristmill::membership::MemberInfo>, gristmill::calls::NotRunning>>();
    }
    async fn explain(this: &ClusterContext, member: gristmill::membership::MemberId) {
        type_of(&ClusterContext::explain(this, member).await)
            .is::<Result<Option<gristmill::membership::Explanation>, gristmill::calls::NotRunning>>();
    }
    fn events(this: &ClusterContext) {
        type_of(&ClusterContext::events(this)).is::<gristmill::monitoring::EventStream>();
    }
    fn metrics(this: &ClusterContext) {
        type_of(&ClusterContext::metrics(this))
            .is::<Result<gristmill::monitoring::MetricsSnapshot, gristmill::monitoring::MetricsError>>();
    }
    fn grain(this: &ClusterContext, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&ClusterContext::grain(this, identity)).is::<gristmill::GrainRef>();
    }
    async fn request<M, R>(this: &ClusterContext, identity: impl Into<gristmill::ClusterIdentity>, message: M)
    where
        M: gristmill::calls::NamedMessage,
        R: gristmill::calls::NamedMessage + Default,
    {
        type_of(&ClusterContext::request::<M, R>(this, identity, message).await)
            .is::<Result<R, gristmill::RequestError>>();
    }
    async fn notify<M: gristmill::calls::NamedMessage>(
        this: &ClusterContext,
        identity: impl Into<gristmill::ClusterIdentity>,
        message: M,
    ) {
        type_of(&ClusterContext::notify::<M>(this, identity, message).await)
            .is::<Result<(), gristmill::RequestError>>();
    }
    fn durable_calls(this: &ClusterContext, status: gristmill::durable::DurableCallStatus) {
        type_of(&ClusterContext::durable_calls(this, status)).is::<gristmill::durable::DurableCalls>();
    }
    async fn refused_calls(this: &ClusterContext) {
        type_of(&ClusterContext::refused_calls(this).await)
            .is::<Result<Vec<gristmill::durable::RefusedCall>, gristmill::storage::StorageError>>();
    }
    fn find<C: gristmill::GrainClient, S, K: gristmill::query::Key>(
        this: &ClusterContext,
        index: gristmill::query::Index<C, S, K>,
    ) {
        type_of(&ClusterContext::find::<C, S, K>(this, index)).is::<gristmill::query::Find<C, K>>();
    }
    fn find_all<C: gristmill::GrainClient>(this: &ClusterContext) {
        type_of(&ClusterContext::find_all::<C>(this)).is::<gristmill::query::Find<C, ()>>();
    }
    fn operator(this: &ClusterContext, user: impl Into<String>) {
        type_of(&ClusterContext::operator(this, user)).is::<gristmill::monitoring::Operator>();
    }
    async fn report(this: &ClusterContext, wanted: gristmill::report::Wanted) {
        type_of(&ClusterContext::report(this, wanted).await).is::<gristmill::report::NodeReport>();
    }
    async fn report_of(
        this: &ClusterContext,
        member: gristmill::membership::MemberId,
        wanted: gristmill::report::Wanted,
    ) {
        type_of(&ClusterContext::report_of(this, member, wanted).await)
            .is::<Result<gristmill::report::NodeReport, gristmill::report::ReportError>>();
    }
    async fn report_through(
        this: &ClusterContext,
        member: gristmill::membership::MemberId,
        node: gristmill::membership::MemberId,
        wanted: gristmill::report::Wanted,
    ) {
        type_of(&ClusterContext::report_through(this, member, node, wanted).await)
            .is::<Result<gristmill::report::NodeReport, gristmill::report::ReportError>>();
    }
    async fn grain_report(this: &ClusterContext, grain: impl Into<gristmill::ClusterIdentity>) {
        type_of(&ClusterContext::grain_report(this, grain).await)
            .is::<Result<gristmill::report::GrainReport, gristmill::report::ReportError>>();
    }
    fn gossip(this: &ClusterContext) {
        type_of(&ClusterContext::gossip(this)).is::<gristmill::membership::ClusterGossip>();
    }
    async fn grain_counts(this: &ClusterContext) {
        type_of(&ClusterContext::grain_counts(this).await).is::<Result<
            std::collections::BTreeMap<
                gristmill::membership::MemberId,
                std::collections::BTreeMap<gristmill::calls::KindName, u64>,
            >,
            gristmill::calls::NotRunning,
        >>();
    }
    async fn subscribe<M>(this: &ClusterContext, topic: impl Into<String>)
    where
        M: gristmill::calls::NamedMessage + Default,
    {
        type_of(&ClusterContext::subscribe::<M>(this, topic).await)
            .is::<Result<gristmill::pubsub::Subscription<M>, gristmill::RequestError>>();
    }
    async fn subscribe_grain(
        this: &ClusterContext,
        topic: impl Into<String>,
        grain: impl Into<gristmill::ClusterIdentity>,
    ) {
        type_of(&ClusterContext::subscribe_grain(this, topic, grain).await).is::<Result<(), gristmill::RequestError>>();
    }
    async fn unsubscribe_grain(
        this: &ClusterContext,
        topic: impl Into<String>,
        grain: impl Into<gristmill::ClusterIdentity>,
    ) {
        type_of(&ClusterContext::unsubscribe_grain(this, topic, grain).await)
            .is::<Result<(), gristmill::RequestError>>();
    }
    async fn publish<M: gristmill::calls::NamedMessage>(this: &ClusterContext, topic: impl Into<String>, message: M) {
        type_of(&ClusterContext::publish::<M>(this, topic, message).await)
            .is::<Result<gristmill::pubsub::PublishReceipt, gristmill::RequestError>>();
    }
    async fn publish_batch<M: gristmill::calls::NamedMessage>(
        this: &ClusterContext,
        topic: impl Into<String>,
        messages: impl IntoIterator<Item = M>,
    ) {
        type_of(&ClusterContext::publish_batch::<M>(this, topic, messages).await)
            .is::<Result<gristmill::pubsub::PublishReceipt, gristmill::RequestError>>();
    }
};

const _: () = {
    use gristmill::monitoring::Unhealthy;
    fn public_fields(this: &Unhealthy) {
        if let Unhealthy::Fenced(field_0) = this {
            type_of(field_0).is::<gristmill::membership::FenceReason>();
        }
        if let Unhealthy::Isolated(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::query::Index;
    fn new<C, S, K>(name: &'static str, value: fn(&S) -> Option<K>) {
        type_of(&Index::<C, S, K>::new(name, value)).is::<Index<C, S, K>>();
    }
    fn many<C, S, K>(name: &'static str, values: fn(&S) -> Vec<K>) {
        type_of(&Index::<C, S, K>::many(name, values)).is::<Index<C, S, K>>();
    }
};

const _: () = {
    use gristmill::query::Key;
    fn write_key<This: Key>(this: &This, to: &mut Vec<u8>) {
        type_of(&This::write_key(this, to)).is::<()>();
    }
    fn read_key<This: Key>(from: &mut &[u8]) {
        type_of(&This::read_key(from)).is::<Option<This>>();
    }
};

const _: () = {
    use gristmill::membership::MemberInfo;
    fn public_fields(this: &MemberInfo) {
        type_of(&this.member).is::<gristmill::membership::Member>();
        type_of(&this.status).is::<gristmill::membership::MemberStatus>();
    }
};

const _: () = {
    use gristmill::Timing;
    fn public_fields(this: &Timing) {
        type_of(&this.membership).is::<gristmill::timing::MembershipConfig>();
        type_of(&this.gossip).is::<gristmill::timing::GossipConfig>();
        type_of(&this.retry).is::<gristmill::timing::RetryPolicy>();
        type_of(&this.rediscovery).is::<std::time::Duration>();
        type_of(&this.sweep).is::<std::time::Duration>();
    }
    fn lan() {
        type_of(&Timing::lan()).is::<Timing>();
    }
    fn fast_lan() {
        type_of(&Timing::fast_lan()).is::<Timing>();
    }
    fn test() {
        type_of(&Timing::test()).is::<Timing>();
    }
};

const _: () = {
    use gristmill::durable::DurableCall;
    fn status(this: &DurableCall) {
        type_of(&DurableCall::status(this)).is::<gristmill::durable::DurableCallStatus>();
    }
    fn id(this: &DurableCall) {
        type_of(&DurableCall::id(this)).is::<String>();
    }
    fn target(this: &DurableCall) {
        type_of(&DurableCall::target(this)).is::<gristmill::ClusterIdentity>();
    }
    fn sender(this: &DurableCall) {
        type_of(&DurableCall::sender(this)).is::<Option<&gristmill::ClusterIdentity>>();
    }
    fn method(this: &DurableCall) {
        type_of(&DurableCall::method(this)).is::<&str>();
    }
    fn message(this: &DurableCall) {
        type_of(&DurableCall::message(this)).is::<&bytes::Bytes>();
    }
    fn sent_at(this: &DurableCall) {
        type_of(&DurableCall::sent_at(this)).is::<std::time::SystemTime>();
    }
    fn refused_at(this: &DurableCall) {
        type_of(&DurableCall::refused_at(this)).is::<Option<std::time::SystemTime>>();
    }
    fn next_attempt(this: &DurableCall) {
        type_of(&DurableCall::next_attempt(this)).is::<Option<std::time::SystemTime>>();
    }
    fn attempts(this: &DurableCall) {
        type_of(&DurableCall::attempts(this)).is::<u32>();
    }
    fn last_error(this: &DurableCall) {
        type_of(&DurableCall::last_error(this)).is::<Option<&str>>();
    }
    async fn run_now(this: &DurableCall) {
        type_of(&DurableCall::run_now(this).await).is::<Result<(), gristmill::storage::StorageError>>();
    }
    async fn remove(this: &DurableCall) {
        type_of(&DurableCall::remove(this).await).is::<Result<(), gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::durable::DurableCallPage;
    fn public_fields(this: &DurableCallPage) {
        type_of(&this.calls).is::<Vec<gristmill::durable::DurableCall>>();
        type_of(&this.next).is::<Option<String>>();
    }
};

const _: () = {
    use gristmill::durable::DurableCalls;
    fn after(this: DurableCalls, cursor: impl Into<String>) {
        type_of(&DurableCalls::after(this, cursor)).is::<DurableCalls>();
    }
    async fn page(this: &DurableCalls, limit: usize) {
        type_of(&DurableCalls::page(this, limit).await)
            .is::<Result<gristmill::durable::DurableCallPage, gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::durable::RefusedCall;
    fn grain(this: &RefusedCall) {
        type_of(&RefusedCall::grain(this)).is::<gristmill::ClusterIdentity>();
    }
    fn method(this: &RefusedCall) {
        type_of(&RefusedCall::method(this)).is::<&str>();
    }
    fn message(this: &RefusedCall) {
        type_of(&RefusedCall::message(this)).is::<&bytes::Bytes>();
    }
    fn refusal(this: &RefusedCall) {
        type_of(&RefusedCall::refusal(this)).is::<&str>();
    }
    fn refused(this: &RefusedCall) {
        type_of(&RefusedCall::refused(this)).is::<std::time::SystemTime>();
    }
    async fn send_again(this: RefusedCall) {
        type_of(&RefusedCall::send_again(this).await).is::<Result<(), gristmill::storage::StorageError>>();
    }
    async fn remove(this: RefusedCall) {
        type_of(&RefusedCall::remove(this).await).is::<Result<(), gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::query::Find;
    fn equal<C: gristmill::GrainClient, K: gristmill::query::Key>(this: Find<C, K>, value: K) {
        type_of(&Find::<C, K>::equal(this, value)).is::<Find<C, K>>();
    }
    fn range<C: gristmill::GrainClient, K: gristmill::query::Key>(
        this: Find<C, K>,
        values: impl std::ops::RangeBounds<K>,
    ) {
        type_of(&Find::<C, K>::range(this, values)).is::<Find<C, K>>();
    }
    fn first_part<C: gristmill::GrainClient, K: gristmill::query::Key>(this: Find<C, K>, first: K::First)
    where
        K: gristmill::query::TupleKey,
    {
        type_of(&Find::<C, K>::first_part(this, first)).is::<Find<C, K>>();
    }
    fn descending<C: gristmill::GrainClient, K>(this: Find<C, K>) {
        type_of(&Find::<C, K>::descending(this)).is::<Find<C, K>>();
    }
    fn after<C: gristmill::GrainClient, K>(this: Find<C, K>, cursor: impl Into<String>) {
        type_of(&Find::<C, K>::after(this, cursor)).is::<Find<C, K>>();
    }
    async fn page<C: gristmill::GrainClient, K>(this: &Find<C, K>, limit: usize) {
        type_of(&Find::<C, K>::page(this, limit).await)
            .is::<Result<gristmill::query::Page<C>, gristmill::query::FindError>>();
    }
    async fn count<C: gristmill::GrainClient, K>(this: &Find<C, K>) {
        type_of(&Find::<C, K>::count(this).await).is::<Result<u64, gristmill::query::FindError>>();
    }
};

const _: () = {
    use gristmill::query::FindError;
    fn public_fields(this: &FindError) {
        if let FindError::UnknownIndex(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let FindError::Incomplete(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let FindError::Unsupported(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let FindError::Failed(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::query::Page;
    fn public_fields<C>(this: &Page<C>) {
        type_of(&this.grains).is::<Vec<C>>();
        type_of(&this.next).is::<Option<String>>();
    }
};

const _: () = {
    use gristmill::GrainClient;
    fn from_grain<This: GrainClient>(grain: gristmill::GrainRef) {
        type_of(&This::from_grain(grain)).is::<This>();
    }
    fn grain_name<This: GrainClient>(this: &This) {
        type_of(&This::grain_name(this)).is::<&str>();
    }
};

const _: () = {
    use gristmill::GrainRef;
    async fn stream_encoded(this: &GrainRef, name: impl AsRef<str>, data: bytes::Bytes) {
        type_of(&GrainRef::stream_encoded(this, name, data).await)
            .is::<Result<gristmill::calls::EncodedStream, gristmill::RequestError>>();
    }
    fn deadline(this: GrainRef, timeout: std::time::Duration) {
        type_of(&GrainRef::deadline(this, timeout)).is::<GrainRef>();
    }
    fn idempotent(this: GrainRef) {
        type_of(&GrainRef::idempotent(this)).is::<GrainRef>();
    }
    fn once(this: GrainRef, key: impl AsRef<str>) {
        type_of(&GrainRef::once(this, key)).is::<GrainRef>();
    }
    fn with<T: gristmill::calls::MetadataValue>(this: GrainRef, key: gristmill::calls::MetadataKey<T>, value: T) {
        type_of(&GrainRef::with::<T>(this, key, value)).is::<GrainRef>();
    }
    fn traceparent(this: GrainRef, traceparent: impl AsRef<str>) {
        type_of(&GrainRef::traceparent(this, traceparent)).is::<GrainRef>();
    }
    fn trace_context(this: GrainRef, traceparent: impl AsRef<str>, tracestate: impl AsRef<str>) {
        type_of(&GrainRef::trace_context(this, traceparent, tracestate)).is::<GrainRef>();
    }
    fn identity(this: &GrainRef) {
        type_of(&GrainRef::identity(this)).is::<&gristmill::ClusterIdentity>();
    }
    async fn request<M, R>(this: &GrainRef, message: M)
    where
        M: gristmill::calls::NamedMessage,
        R: gristmill::calls::NamedMessage + Default,
    {
        type_of(&GrainRef::request::<M, R>(this, message).await).is::<Result<R, gristmill::RequestError>>();
    }
    async fn request_encoded(this: &GrainRef, name: impl AsRef<str>, data: bytes::Bytes) {
        type_of(&GrainRef::request_encoded(this, name, data).await)
            .is::<Result<gristmill::Reply, gristmill::RequestError>>();
    }
    async fn notify<M: gristmill::calls::NamedMessage>(this: &GrainRef, message: M) {
        type_of(&GrainRef::notify::<M>(this, message).await).is::<Result<(), gristmill::RequestError>>();
    }
    async fn notify_encoded(this: &GrainRef, name: impl AsRef<str>, data: bytes::Bytes) {
        type_of(&GrainRef::notify_encoded(this, name, data).await).is::<Result<(), gristmill::RequestError>>();
    }
    async fn deactivate(this: &GrainRef) {
        type_of(&GrainRef::deactivate(this).await).is::<Result<(), gristmill::RequestError>>();
    }
    async fn delete(this: &GrainRef) {
        type_of(&GrainRef::delete(this).await).is::<Result<(), gristmill::RequestError>>();
    }
};

const _: () = {
    use gristmill::calls::MessageStream;
    async fn next<M: prost::Message + Default>(this: &mut MessageStream<M>) {
        type_of(&MessageStream::<M>::next(this).await).is::<Option<Result<M, gristmill::RequestError>>>();
    }
};

const _: () = {
    use gristmill::calls::EncodedStream;
    async fn next(this: &mut EncodedStream) {
        type_of(&EncodedStream::next(this).await).is::<Option<Result<bytes::Bytes, gristmill::RequestError>>>();
    }
};

const _: () = {
    use gristmill::monitoring::Health;
    fn alive(this: &Health) {
        type_of(&Health::alive(this)).is::<Result<(), gristmill::monitoring::Unhealthy>>();
    }
    fn ready(this: &Health) {
        type_of(&Health::ready(this)).is::<Result<(), gristmill::monitoring::Unhealthy>>();
    }
    fn warnings(this: &Health) {
        type_of(&Health::warnings(this)).is::<Vec<String>>();
    }
    fn context(this: &Health) {
        type_of(&Health::context(this)).is::<Option<gristmill::ClusterContext>>();
    }
};

const _: () = {
    use gristmill::monitoring::DrainPlan;
    fn public_fields(this: &DrainPlan) {
        type_of(&this.grains).is::<u64>();
        type_of(&this.takers).is::<Vec<gristmill::network::Address>>();
        type_of(&this.takes).is::<std::time::Duration>();
        type_of(&this.grace).is::<std::time::Duration>();
    }
};

const _: () = {
    use gristmill::monitoring::Operator;
    fn reason(this: Operator, reason: impl Into<String>) {
        type_of(&Operator::reason(this, reason)).is::<Operator>();
    }
    fn grace(this: Operator, grace: std::time::Duration) {
        type_of(&Operator::grace(this, grace)).is::<Operator>();
    }
    async fn plan_drain(this: &Operator, member: gristmill::membership::MemberId) {
        type_of(&Operator::plan_drain(this, member).await)
            .is::<Result<gristmill::monitoring::DrainPlan, gristmill::monitoring::OperatorError>>();
    }
    async fn drain(this: &Operator, member: gristmill::membership::MemberId) {
        type_of(&Operator::drain(this, member).await)
            .is::<Result<gristmill::monitoring::Returned, gristmill::monitoring::OperatorError>>();
    }
    async fn host(this: &Operator, member: gristmill::membership::MemberId) {
        type_of(&Operator::host(this, member).await)
            .is::<Result<gristmill::monitoring::Returned, gristmill::monitoring::OperatorError>>();
    }
    async fn end(this: &Operator, grain: impl Into<gristmill::ClusterIdentity>) {
        type_of(&Operator::end(this, grain).await).is::<Result<(), gristmill::monitoring::OperatorError>>();
    }
};

const _: () = {
    use gristmill::monitoring::OperatorError;
    fn public_fields(this: &OperatorError) {
        if let OperatorError::NotReached(field_0) = this {
            type_of(field_0).is::<gristmill::report::ReportError>();
        }
        if let OperatorError::LastHost { kinds, .. } = this {
            type_of(kinds).is::<Vec<String>>();
        }
        if let OperatorError::NotBack(field_0) = this {
            type_of(field_0).is::<std::time::Duration>();
        }
    }
};

const _: () = {
    use gristmill::monitoring::Returned;
    fn public_fields(this: &Returned) {
        type_of(&this.id).is::<gristmill::membership::MemberId>();
        type_of(&this.cut_off).is::<u64>();
    }
};

const _: () = {
    fn is_drained(member: &gristmill::membership::Member) {
        type_of(&gristmill::report::is_drained(member)).is::<bool>();
    }
};

const _: () = {
    fn kinds(member: &gristmill::membership::Member) -> impl Iterator<Item = &str> {
        gristmill::report::kinds(member)
    }
};

const _: () = {
    use gristmill::report::ReportError;
    fn public_fields(this: &ReportError) {
        if let ReportError::NoMember(field_0) = this {
            type_of(field_0).is::<gristmill::membership::MemberId>();
        }
        if let ReportError::UnknownKind(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let ReportError::InvalidIdentity(field_0) = this {
            type_of(field_0).is::<gristmill::calls::InvalidIdentity>();
        }
        if let ReportError::Unanswered(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::report::Activation;
    fn public_fields(this: &Activation) {
        type_of(&this.since).is::<u64>();
        type_of(&this.epoch).is::<u64>();
        type_of(&this.waiting).is::<u64>();
        type_of(&this.mailbox).is::<u64>();
        type_of(&this.is_busy).is::<bool>();
    }
};

const _: () = {
    use gristmill::report::FormerOwner;
    fn public_fields(this: &FormerOwner) {
        type_of(&this.address).is::<String>();
        type_of(&this.until).is::<u64>();
        type_of(&this.has_gone).is::<bool>();
        type_of(&this.has_died).is::<bool>();
    }
};

const _: () = {
    use gristmill::report::GrainReport;
    fn public_fields(this: &GrainReport) {
        type_of(&this.owner).is::<String>();
        type_of(&this.hosts).is::<u64>();
        type_of(&this.former_owner).is::<Option<gristmill::report::FormerOwner>>();
        type_of(&this.activation).is::<Option<gristmill::report::Activation>>();
        type_of(&this.failures).is::<Vec<gristmill::report::Failure>>();
        type_of(&this.stored).is::<gristmill::report::Stored>();
    }
};

const _: () = {
    use gristmill::report::Stored;
    fn public_fields(this: &Stored) {
        type_of(&this.reminders).is::<Vec<gristmill::storage::Reminder>>();
        type_of(&this.calls).is::<Vec<gristmill::report::StoredCall>>();
        type_of(&this.error).is::<Option<String>>();
    }
    fn error(this: &Stored) {
        type_of(&Stored::error(this)).is::<&str>();
    }
};

const _: () = {
    use gristmill::report::StoredCall;
    fn public_fields(this: &StoredCall) {
        type_of(&this.grain).is::<gristmill::ClusterIdentity>();
        type_of(&this.method).is::<String>();
        type_of(&this.due).is::<u64>();
        type_of(&this.failures).is::<u32>();
        type_of(&this.refusal).is::<Option<String>>();
    }
    fn refusal(this: &StoredCall) {
        type_of(&StoredCall::refusal(this)).is::<&str>();
    }
};

const _: () = {
    use gristmill::report::NodeReport;
    fn public_fields(this: &NodeReport) {
        type_of(&this.run).is::<u64>();
        type_of(&this.at).is::<u64>();
        type_of(&this.since).is::<u64>();
        type_of(&this.version).is::<String>();
        type_of(&this.is_returning).is::<bool>();
        type_of(&this.is_drained).is::<bool>();
        type_of(&this.isolated).is::<Option<String>>();
        type_of(&this.warnings).is::<Vec<String>>();
        type_of(&this.grains).is::<std::collections::BTreeMap<String, u64>>();
        type_of(&this.held).is::<u64>();
        type_of(&this.stored_calls_wait).is::<u64>();
        type_of(&this.busy).is::<u64>();
        type_of(&this.pauses).is::<gristmill::report::Pauses>();
        type_of(&this.calls).is::<std::collections::BTreeMap<String, gristmill::report::CallCounts>>();
        type_of(&this.minutes).is::<Vec<gristmill::report::Minute>>();
        type_of(&this.failures).is::<Vec<gristmill::report::Failure>>();
        type_of(&this.notes).is::<Vec<gristmill::report::Note>>();
        type_of(&this.sightings).is::<Vec<gristmill::report::Sighting>>();
        type_of(&this.cut_off).is::<u64>();
    }
    fn isolated(this: &NodeReport) {
        type_of(&NodeReport::isolated(this)).is::<&str>();
    }
    fn clients(this: &NodeReport) -> impl Iterator<Item = gristmill::membership::MemberId> {
        NodeReport::clients(this)
    }
};

const _: () = {
    use gristmill::report::Sighting;
    fn public_fields(this: &Sighting) {
        type_of(&this.id).is::<String>();
        type_of(&this.address).is::<String>();
        type_of(&this.since).is::<Option<u64>>();
        type_of(&this.why).is::<String>();
    }
    fn since(this: &Sighting) {
        type_of(&Sighting::since(this)).is::<u64>();
    }
    fn status(this: &Sighting) {
        type_of(&Sighting::status(this)).is::<gristmill::membership::MemberStatus>();
    }
};

const _: () = {
    use gristmill::report::Wanted;
    fn notes_after(this: Wanted, number: u64) {
        type_of(&Wanted::notes_after(this, number)).is::<Wanted>();
    }
    fn minutes_from(this: Wanted, time: u64) {
        type_of(&Wanted::minutes_from(this, time)).is::<Wanted>();
    }
};

const _: () = {
    use gristmill::membership::ClusterGossip;
    async fn consensus<M: prost::Message + prost::Name + Default>(this: &ClusterGossip, key: &str) {
        type_of(&ClusterGossip::consensus::<M>(this, key).await)
            .is::<Result<gristmill::membership::ConsensusHandle<M>, gristmill::membership::GossipError>>();
    }
    async fn subscribe<M: prost::Message + prost::Name + Default>(this: &ClusterGossip, key: &str) {
        type_of(&ClusterGossip::subscribe::<M>(this, key).await)
            .is::<Result<gristmill::membership::GossipUpdates<M>, gristmill::membership::GossipError>>();
    }
    async fn set<M: gristmill::calls::NamedMessage>(this: &ClusterGossip, key: &str, message: &M) {
        type_of(&ClusterGossip::set::<M>(this, key, message).await)
            .is::<Result<(), gristmill::membership::GossipError>>();
    }
    async fn remove(this: &ClusterGossip, key: &str) {
        type_of(&ClusterGossip::remove(this, key).await).is::<Result<(), gristmill::membership::GossipError>>();
    }
    async fn get<M: gristmill::calls::NamedMessage + Default>(this: &ClusterGossip, key: &str) {
        type_of(&ClusterGossip::get::<M>(this, key).await).is::<Result<std::collections::BTreeMap<gristmill::membership::MemberId, M>, gristmill::membership::GossipError>>();
    }
};

const _: () = {
    use gristmill::membership::GossipError;
    fn public_fields(this: &GossipError) {
        if let GossipError::Reserved(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let GossipError::Refused(field_0) = this {
            type_of(field_0).is::<gristmill::membership::SetRefusal>();
        }
    }
};

const _: () = {
    use gristmill::membership::ConsensusError;
    fn public_fields(this: &ConsensusError) {
        if let ConsensusError::DeadlineExceeded { after, .. } = this {
            type_of(after).is::<std::time::Duration>();
        }
    }
};

const _: () = {
    use gristmill::membership::ConsensusHandle;
    async fn wait<M: prost::Message + prost::Name + Default>(this: &ConsensusHandle<M>, deadline: std::time::Duration) {
        type_of(&ConsensusHandle::<M>::wait(this, deadline).await)
            .is::<Result<M, gristmill::membership::ConsensusError>>();
    }
    fn current<M: prost::Message + prost::Name + Default>(this: &ConsensusHandle<M>) {
        type_of(&ConsensusHandle::<M>::current(this)).is::<Option<M>>();
    }
    async fn changed<M: prost::Message + prost::Name + Default>(this: &mut ConsensusHandle<M>) {
        type_of(&ConsensusHandle::<M>::changed(this).await)
            .is::<Result<Option<M>, gristmill::membership::ConsensusError>>();
    }
};

const _: () = {
    use gristmill::membership::GossipUpdate;
    fn public_fields<M>(this: &GossipUpdate<M>) {
        if let GossipUpdate::Set { member, value, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(value).is::<M>();
        }
        if let GossipUpdate::Removed { member, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
        }
        if let GossipUpdate::Unreadable { member, type_name, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(type_name).is::<String>();
        }
        if let GossipUpdate::Missed(field_0) = this {
            type_of(field_0).is::<u64>();
        }
    }
};

const _: () = {
    use gristmill::membership::GossipUpdates;
    async fn next<M: prost::Message + prost::Name + Default>(this: &mut GossipUpdates<M>) {
        type_of(&GossipUpdates::<M>::next(this).await).is::<Option<gristmill::membership::GossipUpdate<M>>>();
    }
};

const _: () = {
    use gristmill::discovery::ClusterProvider;
    fn start_member<'a, This: ClusterProvider>(
        this: &'a This,
        member: &'a gristmill::membership::Member,
        discovery: gristmill::discovery::Discovery,
    ) {
        type_of(&This::start_member(this, member, discovery)).is::<gristmill::discovery::ProviderFuture<'a>>();
    }
    fn start_client<This: ClusterProvider>(this: &This, discovery: gristmill::discovery::Discovery) {
        type_of(&This::start_client(this, discovery)).is::<gristmill::discovery::ProviderFuture<'_>>();
    }
    fn shutdown<This: ClusterProvider>(this: &This, graceful: bool) {
        type_of(&This::shutdown(this, graceful)).is::<gristmill::discovery::ProviderFuture<'_>>();
    }
};

const _: () = {
    use gristmill::discovery::Discovery;
    fn report(this: &Discovery, addresses: Vec<gristmill::network::Address>) {
        type_of(&Discovery::report(this, addresses)).is::<()>();
    }
    async fn closed(this: &Discovery) {
        type_of(&Discovery::closed(this).await).is::<()>();
    }
};

const _: () = {
    use gristmill::discovery::ProviderError;
    fn public_fields(this: &ProviderError) {
        if let ProviderError::NotListed { address, .. } = this {
            type_of(address).is::<gristmill::network::Address>();
        }
        if let ProviderError::Unknown(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let ProviderError::Backend(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::discovery::SeedNodes;
    fn new<A: Into<gristmill::network::Address>>(addresses: impl IntoIterator<Item = A>) {
        type_of(&SeedNodes::new::<A>(addresses)).is::<SeedNodes>();
    }
};

const _: () = {
    use gristmill::discovery::StaticList;
    fn new<A: Into<gristmill::network::Address>>(addresses: impl IntoIterator<Item = A>) {
        type_of(&StaticList::new::<A>(addresses)).is::<StaticList>();
    }
};

const _: () = {
    use gristmill::discovery::MemoryProvider;
    fn new() {
        type_of(&MemoryProvider::new()).is::<MemoryProvider>();
    }
    fn node(this: &MemoryProvider) {
        type_of(&MemoryProvider::node(this)).is::<MemoryProvider>();
    }
};

const _: () = {
    use gristmill::pubsub::Subscription;
    async fn next<M>(this: &mut Subscription<M>) {
        type_of(&Subscription::<M>::next(this).await).is::<Option<Result<M, gristmill::calls::DecodeError>>>();
    }
};

const _: () = {
    use gristmill::pubsub::PendingMessage;
    fn cancel(this: PendingMessage) {
        type_of(&PendingMessage::cancel(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill::pubsub::Producer;
    fn new<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(
        cluster: &gristmill::ClusterContext,
        topic: &gristmill::pubsub::Topic<M>,
        config: gristmill::pubsub::ProducerConfig,
    ) {
        type_of(&Producer::<M>::new(cluster, topic, config)).is::<Producer<M>>();
    }
    fn send<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(
        this: &Producer<M>,
        message: &M,
    ) -> impl Future<Output = Result<gristmill::pubsub::PendingMessage, gristmill::pubsub::ProducerError>> + Send {
        Producer::<M>::send(this, message)
    }
    async fn close<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(this: Producer<M>) {
        type_of(&Producer::<M>::close(this).await).is::<Result<(), gristmill::pubsub::ProducerError>>();
    }
};

const _: () = {
    use gristmill::pubsub::ProducerConfig;
    fn max_messages(this: ProducerConfig, messages: usize) {
        type_of(&ProducerConfig::max_messages(this, messages)).is::<ProducerConfig>();
    }
    fn max_bytes(this: ProducerConfig, bytes: usize) {
        type_of(&ProducerConfig::max_bytes(this, bytes)).is::<ProducerConfig>();
    }
    fn linger(this: ProducerConfig, linger: std::time::Duration) {
        type_of(&ProducerConfig::linger(this, linger)).is::<ProducerConfig>();
    }
    fn capacity(this: ProducerConfig, messages: usize) {
        type_of(&ProducerConfig::capacity(this, messages)).is::<ProducerConfig>();
    }
    fn on_failure(this: ProducerConfig, policy: gristmill::pubsub::OnFailure) {
        type_of(&ProducerConfig::on_failure(this, policy)).is::<ProducerConfig>();
    }
};

const _: () = {
    use gristmill::pubsub::ProducerError;
    fn public_fields(this: &ProducerError) {
        if let ProducerError::Failed(field_0) = this {
            type_of(field_0).is::<gristmill::RequestError>();
        }
    }
};

const _: () = {
    use gristmill::pubsub::Topic;
    fn durable<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(name: &'static str) {
        type_of(&Topic::<M>::durable(name)).is::<Topic<M>>();
    }
    fn at_most_once<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(name: &'static str) {
        type_of(&Topic::<M>::at_most_once(name)).is::<Topic<M>>();
    }
    fn with_key<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(
        this: &Topic<M>,
        key: impl std::fmt::Display,
    ) {
        type_of(&Topic::<M>::with_key(this, key)).is::<Topic<M>>();
    }
    fn publish<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(
        this: &Topic<M>,
        cluster: &gristmill::ClusterContext,
        message: &M,
    ) -> impl Future<Output = Result<(), gristmill::RequestError>> + Send {
        Topic::<M>::publish(this, cluster, message)
    }
    async fn subscribe<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(
        this: &Topic<M>,
        cluster: &gristmill::ClusterContext,
    ) {
        type_of(&Topic::<M>::subscribe(this, cluster).await)
            .is::<Result<gristmill::pubsub::Subscription<M>, gristmill::RequestError>>();
    }
    async fn remove_subscriber<M: serde::Serialize + serde::de::DeserializeOwned + Send + 'static>(
        this: &Topic<M>,
        cluster: &gristmill::ClusterContext,
        grain: impl Into<gristmill::ClusterIdentity>,
    ) {
        type_of(&Topic::<M>::remove_subscriber(this, cluster, grain).await).is::<Result<(), gristmill::RequestError>>();
    }
    fn name<M>(this: &Topic<M>) {
        type_of(&Topic::<M>::name(this)).is::<&str>();
    }
};

const _: () = {
    use gristmill::monitoring::ClusterEvent;
    fn public_fields(this: &ClusterEvent) {
        if let ClusterEvent::Started { member, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
        }
        if let ClusterEvent::StartupFailed { reason, .. } = this {
            type_of(reason).is::<String>();
        }
        if let ClusterEvent::TopologyUpdated(field_0) = this {
            type_of(field_0).is::<std::sync::Arc<gristmill::membership::TopologyUpdated>>();
        }
        if let ClusterEvent::TopologyApplyFailed { hash, part, reason, .. } = this {
            type_of(hash).is::<gristmill::membership::TopologyHash>();
            type_of(part).is::<gristmill::monitoring::TopologyPart>();
            type_of(reason).is::<gristmill::monitoring::TopologyApplyError>();
        }
        if let ClusterEvent::MemberStatusChanged { member, from, to, observed_at, .. } = this {
            type_of(member).is::<gristmill::membership::Member>();
            type_of(from).is::<Option<gristmill::membership::MemberStatus>>();
            type_of(to).is::<gristmill::membership::MemberStatus>();
            type_of(observed_at).is::<gristmill::membership::Timestamp>();
        }
        if let ClusterEvent::MemberQuarantined { member, reason, observed_at, .. } = this {
            type_of(member).is::<gristmill::membership::Member>();
            type_of(reason).is::<gristmill::membership::QuarantineReason>();
            type_of(observed_at).is::<gristmill::membership::Timestamp>();
        }
        if let ClusterEvent::MemberSuspected { member, by, evidence, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(by).is::<gristmill::membership::MemberId>();
            type_of(evidence).is::<gristmill::membership::Evidence>();
        }
        if let ClusterEvent::EvictionsHalted { suspects, .. } = this {
            type_of(suspects).is::<usize>();
        }
        if let ClusterEvent::EvictionsResumed { suspects, .. } = this {
            type_of(suspects).is::<usize>();
        }
        if let ClusterEvent::SuspicionRefuted { member, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
        }
        if let ClusterEvent::TransitionRefused { member, from, to, reason, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(from).is::<Option<gristmill::membership::MemberStatus>>();
            type_of(to).is::<gristmill::membership::MemberStatus>();
            type_of(reason).is::<gristmill::membership::RefusedBecause>();
        }
        if let ClusterEvent::TopologyConsensusReached { hash, after, .. } = this {
            type_of(hash).is::<gristmill::membership::TopologyHash>();
            type_of(after).is::<std::time::Duration>();
        }
        if let ClusterEvent::Fenced { member, reason, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(reason).is::<gristmill::membership::FenceReason>();
        }
        if let ClusterEvent::Rejoined { old, new, .. } = this {
            type_of(old).is::<gristmill::membership::MemberId>();
            type_of(new).is::<gristmill::membership::MemberId>();
        }
        if let ClusterEvent::BlockListApplied { entries, blocked, .. } = this {
            type_of(entries).is::<usize>();
            type_of(blocked).is::<Vec<gristmill::membership::MemberId>>();
        }
        if let ClusterEvent::PidCacheCleared { member, entries, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(entries).is::<usize>();
        }
        if let ClusterEvent::ActivationStarted { identity, member, activation, epoch, .. } = this {
            type_of(identity).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(activation).is::<gristmill::hosting::ActivationId>();
            type_of(epoch).is::<gristmill::hosting::ActivationEpoch>();
        }
        if let ClusterEvent::ActivationTerminated { identity, member, activation, epoch, reason, .. } = this {
            type_of(identity).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(activation).is::<gristmill::hosting::ActivationId>();
            type_of(epoch).is::<gristmill::hosting::ActivationEpoch>();
            type_of(reason).is::<gristmill::hosting::DeactivationReason>();
        }
        if let ClusterEvent::ActivationsDiscarded { activations, .. } = this {
            type_of(activations).is::<usize>();
        }
        if let ClusterEvent::OtherStorage { member, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
        }
        if let ClusterEvent::OtherSettings { member, differences, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(differences).is::<String>();
        }
        if let ClusterEvent::HandoverPending { identities, members, after, .. } = this {
            type_of(identities).is::<usize>();
            type_of(members).is::<Vec<gristmill::membership::MemberId>>();
            type_of(after).is::<std::time::Duration>();
        }
        if let ClusterEvent::UnknownReminder { grain, method, .. } = this {
            type_of(grain).is::<gristmill::ClusterIdentity>();
            type_of(method).is::<String>();
        }
        if let ClusterEvent::PeerConnected { peer, address, .. } = this {
            type_of(peer).is::<gristmill::membership::MemberId>();
            type_of(address).is::<String>();
        }
        if let ClusterEvent::PeerDisconnected { peer, reason, .. } = this {
            type_of(peer).is::<gristmill::membership::MemberId>();
            type_of(reason).is::<String>();
        }
        if let ClusterEvent::ConnectionRefused { from, reason, .. } = this {
            type_of(from).is::<String>();
            type_of(reason).is::<String>();
        }
        if let ClusterEvent::PartFailed { part, reason, .. } = this {
            type_of(part).is::<String>();
            type_of(reason).is::<String>();
        }
        if let ClusterEvent::Ordered { operation, user, reason, .. } = this {
            type_of(operation).is::<gristmill::monitoring::Operation>();
            type_of(user).is::<String>();
            type_of(reason).is::<String>();
        }
        if let ClusterEvent::ShutdownFailed { reason, .. } = this {
            type_of(reason).is::<String>();
        }
        if let ClusterEvent::Missed(field_0) = this {
            type_of(field_0).is::<u64>();
        }
    }
};

const _: () = {
    use gristmill::monitoring::EventStream;
    async fn next(this: &mut EventStream) {
        type_of(&EventStream::next(this).await).is::<Option<gristmill::monitoring::ClusterEvent>>();
    }
};

const _: () = {
    use gristmill::membership::FenceReason;
    fn public_fields(this: &FenceReason) {
        if let FenceReason::Partition(field_0) = this {
            type_of(field_0).is::<gristmill::membership::Fence>();
        }
        if let FenceReason::DeclaredDead { by, .. } = this {
            type_of(by).is::<gristmill::membership::MemberId>();
        }
    }
};

const _: () = {
    use gristmill::monitoring::Operation;
    fn public_fields(this: &Operation) {
        if let Operation::End(field_0) = this {
            type_of(field_0).is::<gristmill::ClusterIdentity>();
        }
        if let Operation::RetryCalls(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let Operation::DiscardCalls(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let Operation::Erase(field_0) = this {
            type_of(field_0).is::<gristmill::ClusterIdentity>();
        }
    }
};

const _: () = {
    use gristmill::monitoring::TopologyApplyError;
    fn public_fields(this: &TopologyApplyError) {
        if let TopologyApplyError::Invalid(field_0) = this {
            type_of(field_0).is::<gristmill::membership::InvalidTopology>();
        }
        if let TopologyApplyError::Refused(field_0) = this {
            type_of(field_0).is::<gristmill::membership::SetRefusal>();
        }
        if let TopologyApplyError::Late { after, .. } = this {
            type_of(after).is::<std::time::Duration>();
        }
    }
};

const _: () = {
    use gristmill::monitoring::Metric;
    fn public_fields(this: &Metric) {
        type_of(&this.name).is::<&'static str>();
        type_of(&this.help).is::<&'static str>();
        type_of(&this.unit).is::<&'static str>();
        type_of(&this.kind).is::<gristmill::monitoring::MetricKind>();
        type_of(&this.value).is::<f64>();
    }
};

const _: () = {
    use gristmill::monitoring::MetricsSnapshot;
    fn public_fields(this: &MetricsSnapshot) {
        type_of(&this.members).is::<u64>();
        type_of(&this.topology_version).is::<u64>();
        type_of(&this.activations).is::<u64>();
        type_of(&this.held_identities).is::<u64>();
        type_of(&this.requests).is::<u64>();
        type_of(&this.retries).is::<u64>();
        type_of(&this.unresolved).is::<u64>();
        type_of(&this.passed_on).is::<u64>();
        type_of(&this.lost_messages).is::<u64>();
        type_of(&this.reminders).is::<u64>();
        type_of(&this.failed_reminders).is::<u64>();
        type_of(&this.failed_stored_calls).is::<u64>();
        type_of(&this.refused_stored_calls).is::<u64>();
        type_of(&this.stored_calls_wait).is::<std::time::Duration>();
        type_of(&this.durable_calls_waiting).is::<u64>();
        type_of(&this.durable_calls_failing).is::<u64>();
        type_of(&this.durable_calls_scheduled).is::<u64>();
        type_of(&this.durable_calls_refused).is::<u64>();
        type_of(&this.missed_cancellations).is::<u64>();
        type_of(&this.shed).is::<u64>();
        type_of(&this.malformed).is::<u64>();
        type_of(&this.refused_connections).is::<u64>();
        type_of(&this.failed_sends).is::<u64>();
        type_of(&this.probes).is::<u64>();
        type_of(&this.failed_probes).is::<u64>();
        type_of(&this.accusations).is::<u64>();
        type_of(&this.refuted_suspicions).is::<u64>();
        type_of(&this.table_comparisons).is::<u64>();
        type_of(&this.joining_members).is::<u64>();
        type_of(&this.up_members).is::<u64>();
        type_of(&this.suspects).is::<u64>();
        type_of(&this.leaving_members).is::<u64>();
        type_of(&this.dead_members).is::<u64>();
        type_of(&this.settled_members).is::<u64>();
        type_of(&this.witness).is::<u64>();
        type_of(&this.local_health).is::<u64>();
        type_of(&this.probe_round_trip).is::<std::time::Duration>();
        type_of(&this.gossip_rounds).is::<u64>();
        type_of(&this.gossip_sent_bytes).is::<u64>();
        type_of(&this.gossip_received_bytes).is::<u64>();
        type_of(&this.gossip_sent_entries).is::<u64>();
        type_of(&this.gossip_received_entries).is::<u64>();
        type_of(&this.gossip_failed_sends).is::<u64>();
        type_of(&this.gossip_refused).is::<u64>();
        type_of(&this.topology_convergence).is::<std::time::Duration>();
    }
    fn iter(this: &MetricsSnapshot) -> impl Iterator<Item = gristmill::monitoring::Metric> {
        MetricsSnapshot::iter(this)
    }
};

const _: () = {
    use gristmill::report::Pauses;
    fn public_fields(this: &Pauses) {
        type_of(&this.count).is::<u64>();
        type_of(&this.total).is::<u64>();
        type_of(&this.last).is::<u64>();
        type_of(&this.at).is::<u64>();
    }
};

const _: () = {
    use gristmill::report::Level;
    fn is_valid(value: i32) {
        type_of(&Level::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Level::from_i32(value)).is::<Option<Level>>();
    }
};

const _: () = {
    use gristmill::report::Note;
    fn public_fields(this: &Note) {
        type_of(&this.number).is::<u64>();
        type_of(&this.at).is::<u64>();
        type_of(&this.about).is::<String>();
        type_of(&this.text).is::<String>();
        type_of(&this.why).is::<String>();
    }
    fn subject(this: &Note) {
        type_of(&Note::subject(this)).is::<gristmill::report::Subject>();
    }
    fn set_subject(this: &mut Note, value: gristmill::report::Subject) {
        type_of(&Note::set_subject(this, value)).is::<()>();
    }
    fn level(this: &Note) {
        type_of(&Note::level(this)).is::<gristmill::report::Level>();
    }
    fn set_level(this: &mut Note, value: gristmill::report::Level) {
        type_of(&Note::set_level(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill::report::Subject;
    fn is_valid(value: i32) {
        type_of(&Subject::is_valid(value)).is::<bool>();
    }
    fn from_i32(value: i32) {
        type_of(&Subject::from_i32(value)).is::<Option<Subject>>();
    }
};

const _: () = {
    use gristmill::report::Failure;
    fn public_fields(this: &Failure) {
        type_of(&this.grain).is::<gristmill::ClusterIdentity>();
        type_of(&this.method).is::<String>();
        type_of(&this.text).is::<String>();
        type_of(&this.times).is::<u64>();
        type_of(&this.since).is::<u64>();
        type_of(&this.at).is::<u64>();
    }
    fn outcome(this: &Failure) {
        type_of(&Failure::outcome(this)).is::<gristmill::report::Outcome>();
    }
    fn set_outcome(this: &mut Failure, value: gristmill::report::Outcome) {
        type_of(&Failure::set_outcome(this, value)).is::<()>();
    }
};

const _: () = {
    use gristmill::report::CallCounts;
    fn of(this: &CallCounts, outcome: gristmill::report::Outcome) {
        type_of(&CallCounts::of(this, outcome)).is::<u64>();
    }
    fn total(this: &CallCounts) {
        type_of(&CallCounts::total(this)).is::<u64>();
    }
    fn failures(this: &CallCounts) {
        type_of(&CallCounts::failures(this)).is::<u64>();
    }
    fn time(this: &CallCounts) {
        type_of(&CallCounts::time(this)).is::<std::time::Duration>();
    }
    fn buckets(this: &CallCounts) -> impl Iterator<Item = (Option<std::time::Duration>, u64)> {
        CallCounts::buckets(this)
    }
    fn quantile(this: &CallCounts, share: f64) {
        type_of(&CallCounts::quantile(this, share)).is::<Option<std::time::Duration>>();
    }
    fn since(this: &CallCounts, earlier: &CallCounts) {
        type_of(&CallCounts::since(this, earlier)).is::<CallCounts>();
    }
};

const _: () = {
    use gristmill::report::Minute;
    fn public_fields(this: &Minute) {
        type_of(&this.at).is::<u64>();
        type_of(&this.calls).is::<std::collections::BTreeMap<String, gristmill::report::CallCounts>>();
    }
};

const _: () = {
    use gristmill::timing::GossipConfig;
    fn public_fields(this: &GossipConfig) {
        type_of(&this.interval).is::<std::time::Duration>();
        type_of(&this.fanout).is::<std::num::NonZeroUsize>();
        type_of(&this.request_timeout).is::<std::time::Duration>();
        type_of(&this.max_entries_per_message).is::<std::num::NonZeroUsize>();
        type_of(&this.max_bytes_per_message).is::<usize>();
        type_of(&this.full_state_interval).is::<std::time::Duration>();
    }
    fn lan() {
        type_of(&GossipConfig::lan()).is::<GossipConfig>();
    }
    fn test() {
        type_of(&GossipConfig::test()).is::<GossipConfig>();
    }
    fn validate(this: &GossipConfig) {
        type_of(&GossipConfig::validate(this)).is::<Result<(), gristmill::timing::InvalidGossipConfig>>();
    }
};

const _: () = {
    use gristmill::timing::InvalidGossipConfig;
    fn public_fields(this: &InvalidGossipConfig) {
        if let InvalidGossipConfig::Zero { field, .. } = this {
            type_of(field).is::<&'static str>();
        }
        if let InvalidGossipConfig::TooFewBytes { bytes, .. } = this {
            type_of(bytes).is::<usize>();
        }
    }
};

const _: () = {
    use gristmill::membership::SetRefusal;
    fn public_fields(this: &SetRefusal) {
        if let SetRefusal::KeyLength { bytes, .. } = this {
            type_of(bytes).is::<usize>();
        }
        if let SetRefusal::ValueTooLarge { bytes, .. } = this {
            type_of(bytes).is::<usize>();
        }
    }
};

const _: () = {
    use gristmill::network::Address;
    fn new(text: &str) {
        type_of(&Address::new(text)).is::<Address>();
    }
    fn as_str(this: &Address) {
        type_of(&Address::as_str(this)).is::<&str>();
    }
    fn is_host_and_port(this: &Address) {
        type_of(&Address::is_host_and_port(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill::calls::KindName;
    fn new(text: &str) {
        type_of(&KindName::new(text)).is::<KindName>();
    }
    fn as_str(this: &KindName) {
        type_of(&KindName::as_str(this)).is::<&str>();
    }
};

const _: () = {
    use gristmill::membership::Member;
    fn public_fields(this: &Member) {
        type_of(&this.id).is::<gristmill::membership::MemberId>();
        type_of(&this.address).is::<gristmill::network::Address>();
        type_of(&this.kinds).is::<std::sync::Arc<std::collections::BTreeSet<gristmill::calls::KindName>>>();
        type_of(&this.weight).is::<std::num::NonZeroU32>();
    }
    fn new(
        id: gristmill::membership::MemberId,
        address: impl Into<gristmill::network::Address>,
        kinds: impl IntoIterator<Item = gristmill::calls::KindName>,
    ) {
        type_of(&Member::new(id, address, kinds)).is::<Member>();
    }
};

const _: () = {
    use gristmill::timing::MembershipConfig;
    fn public_fields(this: &MembershipConfig) {
        type_of(&this.downing).is::<gristmill::membership::Downing>();
        type_of(&this.probe_interval).is::<std::time::Duration>();
        type_of(&this.probe_timeout).is::<std::time::Duration>();
        type_of(&this.indirect_probes).is::<usize>();
        type_of(&this.suspicion_multiplier).is::<u32>();
        type_of(&this.suspicion_stretch).is::<u32>();
        type_of(&this.isolated_after).is::<std::time::Duration>();
        type_of(&this.halt_at_one_in).is::<usize>();
        type_of(&this.halt_above).is::<usize>();
        type_of(&this.gossip_interval).is::<std::time::Duration>();
        type_of(&this.gossip_fanout).is::<usize>();
        type_of(&this.retransmit_multiplier).is::<u32>();
        type_of(&this.max_updates_per_message).is::<usize>();
        type_of(&this.sync_interval).is::<std::time::Duration>();
        type_of(&this.quarantine_ttl).is::<std::time::Duration>();
        type_of(&this.topology_window).is::<std::time::Duration>();
        type_of(&this.join_retry_min).is::<std::time::Duration>();
        type_of(&this.join_retry_max).is::<std::time::Duration>();
        type_of(&this.join_timeout).is::<std::time::Duration>();
        type_of(&this.form_after).is::<std::time::Duration>();
        type_of(&this.contact_interval).is::<std::time::Duration>();
        type_of(&this.leave_linger).is::<std::time::Duration>();
        type_of(&this.max_quarantined).is::<usize>();
        type_of(&this.max_members).is::<usize>();
    }
    fn lan() {
        type_of(&MembershipConfig::lan()).is::<MembershipConfig>();
    }
    fn fast_lan() {
        type_of(&MembershipConfig::fast_lan()).is::<MembershipConfig>();
    }
    fn test() {
        type_of(&MembershipConfig::test()).is::<MembershipConfig>();
    }
    fn validate(this: &MembershipConfig) {
        type_of(&MembershipConfig::validate(this)).is::<Result<(), gristmill::timing::InvalidMembershipConfig>>();
    }
};

const _: () = {
    use gristmill::timing::InvalidMembershipConfig;
    fn public_fields(this: &InvalidMembershipConfig) {
        if let InvalidMembershipConfig::Zero { field, .. } = this {
            type_of(field).is::<&'static str>();
        }
        if let InvalidMembershipConfig::TooMany { field, value, limit, .. } = this {
            type_of(field).is::<&'static str>();
            type_of(value).is::<usize>();
            type_of(limit).is::<usize>();
        }
        if let InvalidMembershipConfig::TooLong { field, value, limit, .. } = this {
            type_of(field).is::<&'static str>();
            type_of(value).is::<std::time::Duration>();
            type_of(limit).is::<std::time::Duration>();
        }
        if let InvalidMembershipConfig::ProbeTimeout { timeout, interval, .. } = this {
            type_of(timeout).is::<std::time::Duration>();
            type_of(interval).is::<std::time::Duration>();
        }
        if let InvalidMembershipConfig::JoinRetry { min, max, .. } = this {
            type_of(min).is::<std::time::Duration>();
            type_of(max).is::<std::time::Duration>();
        }
    }
};

const _: () = {
    use gristmill::membership::Accusation;
    fn public_fields(this: &Accusation) {
        type_of(&this.by).is::<gristmill::membership::MemberId>();
        type_of(&this.at).is::<gristmill::membership::Timestamp>();
        type_of(&this.evidence).is::<gristmill::membership::Evidence>();
    }
};

const _: () = {
    use gristmill::membership::Explanation;
    fn public_fields(this: &Explanation) {
        type_of(&this.accusations).is::<Vec<gristmill::membership::Accusation>>();
        type_of(&this.outcome)
            .is::<Option<(gristmill::membership::SuspicionOutcome, gristmill::membership::Timestamp)>>();
        type_of(&this.refuted_before).is::<u32>();
    }
};

const _: () = {
    use gristmill::membership::SuspicionOutcome;
    fn public_fields(this: &SuspicionOutcome) {
        if let SuspicionOutcome::Refuted(field_0) = this {
            type_of(field_0).is::<gristmill::membership::Incarnation>();
        }
        if let SuspicionOutcome::Dead(field_0) = this {
            type_of(field_0).is::<gristmill::membership::QuarantineReason>();
        }
    }
};

const _: () = {
    use gristmill::membership::Fence;
    fn public_fields(this: &Fence) {
        type_of(&this.members).is::<Vec<gristmill::membership::MemberId>>();
        type_of(&this.unreachable).is::<Vec<gristmill::membership::MemberId>>();
        type_of(&this.since).is::<gristmill::membership::Timestamp>();
    }
};

const _: () = {
    use gristmill::membership::JoinError;
    fn public_fields(this: &JoinError) {
        if let JoinError::NoSeedAnswered { failures, .. } = this {
            type_of(failures).is::<Vec<(gristmill::network::Address, gristmill::membership::SeedFailure)>>();
        }
        if let JoinError::NotReached { address, by, .. } = this {
            type_of(address).is::<gristmill::network::Address>();
            type_of(by).is::<Vec<gristmill::network::Address>>();
        }
        if let JoinError::Refused { address, reason, .. } = this {
            type_of(address).is::<gristmill::network::Address>();
            type_of(reason).is::<String>();
        }
        if let JoinError::Blocked { address, reason, retry_after, .. } = this {
            type_of(address).is::<gristmill::network::Address>();
            type_of(reason).is::<String>();
            type_of(retry_after).is::<std::time::Duration>();
        }
        if let JoinError::WitnessUnavailable { reason, .. } = this {
            type_of(reason).is::<String>();
        }
        if let JoinError::MembersUnreachable { failures, .. } = this {
            type_of(failures).is::<Vec<(gristmill::network::Address, gristmill::membership::SeedFailure)>>();
        }
    }
};

const _: () = {
    use gristmill::membership::QuarantineReason;
    fn public_fields(this: &QuarantineReason) {
        if let QuarantineReason::Superseded { by, .. } = this {
            type_of(by).is::<gristmill::membership::MemberId>();
        }
        if let QuarantineReason::Declared { by, .. } = this {
            type_of(by).is::<gristmill::membership::MemberId>();
        }
    }
};

const _: () = {
    use gristmill::membership::SeedFailure;
    fn public_fields(this: &SeedFailure) {
        if let SeedFailure::Absent(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let SeedFailure::Unreachable(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let SeedFailure::Refused(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::hosting::DeactivationReason;
    fn as_str(this: DeactivationReason) {
        type_of(&DeactivationReason::as_str(this)).is::<&'static str>();
    }
};

const _: () = {
    use gristmill::calls::Unresolved;
    fn public_fields(this: &Unresolved) {
        if let Unresolved::Unavailable(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let Unresolved::Unreachable(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let Unresolved::ActivationFailed(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::timing::InvalidRetryPolicy;
    fn public_fields(this: &InvalidRetryPolicy) {
        if let InvalidRetryPolicy::MinAboveMax { min, max, .. } = this {
            type_of(min).is::<std::time::Duration>();
            type_of(max).is::<std::time::Duration>();
        }
    }
};

const _: () = {
    use gristmill::timing::RetryPolicy;
    fn public_fields(this: &RetryPolicy) {
        type_of(&this.min).is::<std::time::Duration>();
        type_of(&this.max).is::<std::time::Duration>();
    }
    fn lan() {
        type_of(&RetryPolicy::lan()).is::<RetryPolicy>();
    }
    fn test() {
        type_of(&RetryPolicy::test()).is::<RetryPolicy>();
    }
    fn validate(this: &RetryPolicy) {
        type_of(&RetryPolicy::validate(this)).is::<Result<(), gristmill::timing::InvalidRetryPolicy>>();
    }
};

const _: () = {
    use gristmill::network::Secret;
    fn new(bytes: &[u8]) {
        type_of(&Secret::new(bytes)).is::<Secret>();
    }
    fn is_empty(this: &Secret) {
        type_of(&Secret::is_empty(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill::membership::Timestamp;
    fn new(since_origin: std::time::Duration) {
        type_of(&Timestamp::new(since_origin)).is::<Timestamp>();
    }
    fn from_millis(milliseconds: u64) {
        type_of(&Timestamp::from_millis(milliseconds)).is::<Timestamp>();
    }
    fn since_origin(this: Timestamp) {
        type_of(&Timestamp::since_origin(this)).is::<std::time::Duration>();
    }
    fn since(this: Timestamp, earlier: Timestamp) {
        type_of(&Timestamp::since(this, earlier)).is::<std::time::Duration>();
    }
};

const _: () = {
    use gristmill::pubsub::PublishReceipt;
    fn public_fields(this: &PublishReceipt) {
        type_of(&this.accepted).is::<u32>();
        type_of(&this.delivered).is::<u32>();
        type_of(&this.failed).is::<Vec<(gristmill::pubsub::Subscriber, gristmill::pubsub::DeliveryStatus)>>();
    }
};

const _: () = {
    use gristmill::pubsub::Subscriber;
    fn public_fields(this: &Subscriber) {
        if let Subscriber::Member(field_0) = this {
            type_of(field_0).is::<gristmill::membership::MemberId>();
        }
        if let Subscriber::Grain(field_0) = this {
            type_of(field_0).is::<std::sync::Arc<gristmill::ClusterIdentity>>();
        }
    }
};

const _: () = {
    use gristmill::membership::Topology;
    fn new(
        version: gristmill::membership::TopologyVersion,
        members: Vec<gristmill::membership::Member>,
        blocked: Vec<gristmill::membership::MemberId>,
    ) {
        type_of(&Topology::new(version, members, blocked)).is::<Topology>();
    }
    fn with_leaving(this: Topology, leaving: Vec<gristmill::membership::Member>) {
        type_of(&Topology::with_leaving(this, leaving)).is::<Topology>();
    }
    fn version(this: &Topology) {
        type_of(&Topology::version(this)).is::<gristmill::membership::TopologyVersion>();
    }
    fn hash(this: &Topology) {
        type_of(&Topology::hash(this)).is::<gristmill::membership::TopologyHash>();
    }
    fn content_hash(this: &Topology) {
        type_of(&Topology::content_hash(this)).is::<gristmill::membership::TopologyHash>();
    }
    fn members(this: &Topology) {
        type_of(&Topology::members(this)).is::<&[gristmill::membership::Member]>();
    }
    fn member(this: &Topology, id: gristmill::membership::MemberId) {
        type_of(&Topology::member(this, id)).is::<Option<&gristmill::membership::Member>>();
    }
    fn leaving(this: &Topology) {
        type_of(&Topology::leaving(this)).is::<&[gristmill::membership::Member]>();
    }
    fn handover_hash(this: &Topology) {
        type_of(&Topology::handover_hash(this)).is::<gristmill::membership::TopologyHash>();
    }
    fn blocked(this: &Topology) {
        type_of(&Topology::blocked(this)).is::<&[gristmill::membership::MemberId]>();
    }
    fn is_blocked(this: &Topology, id: gristmill::membership::MemberId) {
        type_of(&Topology::is_blocked(this, id)).is::<bool>();
    }
    fn is_empty(this: &Topology) {
        type_of(&Topology::is_empty(this)).is::<bool>();
    }
    fn updated(
        this: &Topology,
        members: Vec<gristmill::membership::Member>,
        leaving: Vec<gristmill::membership::Member>,
        blocked: Vec<gristmill::membership::MemberId>,
        now: gristmill::membership::Timestamp,
    ) {
        type_of(&Topology::updated(this, members, leaving, blocked, now))
            .is::<Option<gristmill::membership::TopologyUpdated>>();
    }
};

const _: () = {
    use gristmill::membership::TopologyUpdated;
    fn public_fields(this: &TopologyUpdated) {
        type_of(&this.topology).is::<std::sync::Arc<gristmill::membership::Topology>>();
        type_of(&this.joined).is::<Vec<gristmill::membership::Member>>();
        type_of(&this.left).is::<Vec<gristmill::membership::Member>>();
        type_of(&this.dead).is::<Vec<gristmill::membership::Member>>();
        type_of(&this.blocked).is::<Vec<gristmill::membership::MemberId>>();
        type_of(&this.observed_at).is::<gristmill::membership::Timestamp>();
    }
};

const _: () = {
    use gristmill::membership::InvalidTopology;
    fn public_fields(this: &InvalidTopology) {
        if let InvalidTopology::TooManyMembers { count, .. } = this {
            type_of(count).is::<usize>();
        }
        if let InvalidTopology::TooManyBlocked { count, .. } = this {
            type_of(count).is::<usize>();
        }
        if let InvalidTopology::TooManyKinds { member, count, .. } = this {
            type_of(member).is::<gristmill::membership::MemberId>();
            type_of(count).is::<usize>();
        }
        if let InvalidTopology::Id(field_0) = this {
            type_of(field_0).is::<gristmill::calls::InvalidId>();
        }
        if let InvalidTopology::HashMismatch { stated, computed, .. } = this {
            type_of(stated).is::<gristmill::membership::TopologyHash>();
            type_of(computed).is::<gristmill::membership::TopologyHash>();
        }
    }
};

const _: () = {
    use gristmill::storage::NewState;
    fn public_fields(this: &NewState) {
        if let NewState::Record(field_0) = this {
            type_of(field_0).is::<gristmill::storage::Record>();
        }
        if let NewState::Version(field_0) = this {
            type_of(field_0).is::<u64>();
        }
    }
};

const _: () = {
    use gristmill::storage::Record;
    fn public_fields(this: &Record) {
        type_of(&this.version).is::<u64>();
        type_of(&this.schema).is::<u32>();
        type_of(&this.data).is::<bytes::Bytes>();
    }
};

const _: () = {
    use gristmill::storage::RowChange;
    fn public_fields(this: &RowChange) {
        if let RowChange::Add(field_0) = this {
            type_of(field_0).is::<bytes::Bytes>();
        }
        if let RowChange::Append(field_0) = this {
            type_of(field_0).is::<bytes::Bytes>();
        }
        if let RowChange::Set(field_0) = this {
            type_of(field_0).is::<bytes::Bytes>();
        }
    }
};

const _: () = {
    use gristmill::storage::StateChange;
    fn public_fields(this: &StateChange) {
        type_of(&this.grain).is::<gristmill::ClusterIdentity>();
        type_of(&this.old).is::<Option<u64>>();
        type_of(&this.new).is::<gristmill::storage::NewState>();
    }
};

const _: () = {
    use gristmill::ClusterIdentity;
    fn public_fields(this: &ClusterIdentity) {
        type_of(&this.identity).is::<String>();
        type_of(&this.kind).is::<String>();
    }
    fn new(kind: impl Into<String>, identity: impl Into<String>) {
        type_of(&ClusterIdentity::new(kind, identity)).is::<ClusterIdentity>();
    }
    fn validate(this: &ClusterIdentity) {
        type_of(&ClusterIdentity::validate(this)).is::<Result<(), gristmill::calls::InvalidIdentity>>();
    }
    fn stable_hash(this: &ClusterIdentity) {
        type_of(&ClusterIdentity::stable_hash(this)).is::<u64>();
    }
};

const _: () = {
    use gristmill::hosting::ActivationEpoch;
    fn new(value: u64) {
        type_of(&ActivationEpoch::new(value)).is::<ActivationEpoch>();
    }
    fn get(this: ActivationEpoch) {
        type_of(&ActivationEpoch::get(this)).is::<u64>();
    }
    fn next(this: ActivationEpoch) {
        type_of(&ActivationEpoch::next(this)).is::<ActivationEpoch>();
    }
};

const _: () = {
    use gristmill::hosting::ActivationId;
    fn new(value: std::num::NonZeroU64) {
        type_of(&ActivationId::new(value)).is::<ActivationId>();
    }
    fn get(this: ActivationId) {
        type_of(&ActivationId::get(this)).is::<u64>();
    }
};

const _: () = {
    use gristmill::membership::Incarnation;
    fn new(value: u64) {
        type_of(&Incarnation::new(value)).is::<Incarnation>();
    }
    fn get(this: Incarnation) {
        type_of(&Incarnation::get(this)).is::<u64>();
    }
    fn next(this: Incarnation) {
        type_of(&Incarnation::next(this)).is::<Incarnation>();
    }
};

const _: () = {
    use gristmill::calls::InvalidId;
    fn public_fields(this: &InvalidId) {
        type_of(&this.what).is::<&'static str>();
        type_of(&this.value).is::<String>();
    }
    fn new(what: &'static str, value: impl std::fmt::Display) {
        type_of(&InvalidId::new(what, value)).is::<InvalidId>();
    }
};

const _: () = {
    use gristmill::membership::MemberId;
    fn new(bits: u128) {
        type_of(&MemberId::new(bits)).is::<MemberId>();
    }
    fn bits(this: MemberId) {
        type_of(&MemberId::bits(this)).is::<u128>();
    }
    fn to_bytes(this: MemberId) {
        type_of(&MemberId::to_bytes(this)).is::<[u8; 16]>();
    }
};

const _: () = {
    use gristmill::membership::TopologyHash;
    fn new(value: u64) {
        type_of(&TopologyHash::new(value)).is::<TopologyHash>();
    }
    fn get(this: TopologyHash) {
        type_of(&TopologyHash::get(this)).is::<u64>();
    }
};

const _: () = {
    use gristmill::membership::TopologyVersion;
    fn new(value: u64) {
        type_of(&TopologyVersion::new(value)).is::<TopologyVersion>();
    }
    fn get(this: TopologyVersion) {
        type_of(&TopologyVersion::get(this)).is::<u64>();
    }
    fn next(this: TopologyVersion) {
        type_of(&TopologyVersion::next(this)).is::<TopologyVersion>();
    }
};

const _: () = {
    use gristmill::calls::InvalidIdentity;
    fn public_fields(this: &InvalidIdentity) {
        if let InvalidIdentity::TooLong(field_0) = this {
            type_of(field_0).is::<usize>();
        }
    }
};

const _: () = {
    use gristmill::storage::MemoryStorage;
    fn new() {
        type_of(&MemoryStorage::new()).is::<MemoryStorage>();
    }
};

const _: () = {
    use gristmill::storage::PostgresBuilder;
    fn connections(this: PostgresBuilder, at_most: usize) {
        type_of(&PostgresBuilder::connections(this, at_most)).is::<PostgresBuilder>();
    }
    fn citus(this: PostgresBuilder) {
        type_of(&PostgresBuilder::citus(this)).is::<PostgresBuilder>();
    }
    async fn connect(this: PostgresBuilder) {
        type_of(&PostgresBuilder::connect(this).await)
            .is::<Result<gristmill::storage::PostgresStorage, gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::storage::PostgresStorage;
    async fn connect(url: &str) {
        type_of(&PostgresStorage::connect(url).await).is::<Result<PostgresStorage, gristmill::storage::StorageError>>();
    }
    fn builder(url: &str) {
        type_of(&PostgresStorage::builder(url)).is::<gristmill::storage::PostgresBuilder>();
    }
    async fn with_pool(pool: deadpool_postgres::Pool) {
        type_of(&PostgresStorage::with_pool(pool).await)
            .is::<Result<PostgresStorage, gristmill::storage::StorageError>>();
    }
    async fn execute_batch(this: &PostgresStorage, statements: &str) {
        type_of(&PostgresStorage::execute_batch(this, statements).await)
            .is::<Result<(), gristmill::storage::StorageError>>();
    }
    fn without_durability_warnings(this: PostgresStorage) {
        type_of(&PostgresStorage::without_durability_warnings(this)).is::<PostgresStorage>();
    }
    fn without_engine_warning(this: PostgresStorage) {
        type_of(&PostgresStorage::without_engine_warning(this)).is::<PostgresStorage>();
    }
    fn without_shared_transactions(this: PostgresStorage) {
        type_of(&PostgresStorage::without_shared_transactions(this)).is::<PostgresStorage>();
    }
};

const _: () = {
    use gristmill::storage::RedbBuilder;
    fn cache(this: RedbBuilder, bytes: usize) {
        type_of(&RedbBuilder::cache(this, bytes)).is::<RedbBuilder>();
    }
    fn open(this: RedbBuilder) {
        type_of(&RedbBuilder::open(this))
            .is::<Result<gristmill::storage::RedbStorage, gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::storage::RedbStorage;
    fn open(path: impl Into<std::path::PathBuf>) {
        type_of(&RedbStorage::open(path)).is::<Result<RedbStorage, gristmill::storage::StorageError>>();
    }
    fn builder(path: impl Into<std::path::PathBuf>) {
        type_of(&RedbStorage::builder(path)).is::<gristmill::storage::RedbBuilder>();
    }
    async fn backup(this: &RedbStorage, path: impl Into<std::path::PathBuf>) {
        type_of(&RedbStorage::backup(this, path).await).is::<Result<(), gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::storage::SqliteStorage;
    fn open(path: impl Into<std::path::PathBuf>) {
        type_of(&SqliteStorage::open(path)).is::<Result<SqliteStorage, gristmill::storage::StorageError>>();
    }
    async fn execute_batch(this: &SqliteStorage, statements: &str) {
        type_of(&SqliteStorage::execute_batch(this, statements).await)
            .is::<Result<(), gristmill::storage::StorageError>>();
    }
    async fn backup(this: &SqliteStorage, path: impl Into<std::path::PathBuf>) {
        type_of(&SqliteStorage::backup(this, path).await).is::<Result<(), gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::storage::Commit;
    fn public_fields(this: &Commit) {
        type_of(&this.state).is::<Option<gristmill::storage::StateChange>>();
        type_of(&this.rows).is::<Vec<(bytes::Bytes, gristmill::storage::RowChange)>>();
        type_of(&this.sql).is::<Vec<gristmill::storage::Sql>>();
    }
    fn new(state: Option<gristmill::storage::StateChange>, rows: Vec<(bytes::Bytes, gristmill::storage::RowChange)>) {
        type_of(&Commit::new(state, rows)).is::<Commit>();
    }
};

const _: () = {
    async fn copy_storage(from: &dyn gristmill::storage::GrainStorage, to: &dyn gristmill::storage::GrainStorage) {
        type_of(&gristmill::storage::copy_storage(from, to).await)
            .is::<Result<u64, gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::storage::StorageError;
    fn public_fields(this: &StorageError) {
        if let StorageError::NewerSchema { stored, known, .. } = this {
            type_of(stored).is::<u32>();
            type_of(known).is::<u32>();
        }
        if let StorageError::StateTooLarge { bytes, limit, .. } = this {
            type_of(bytes).is::<usize>();
            type_of(limit).is::<usize>();
        }
        if let StorageError::Malformed(field_0) = this {
            type_of(field_0).is::<prost::DecodeError>();
        }
        if let StorageError::Constraint { name, problem, .. } = this {
            type_of(name).is::<String>();
            type_of(problem).is::<String>();
        }
        if let StorageError::Statement(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let StorageError::Invalid(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let StorageError::Unavailable(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let StorageError::NotSaved(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let StorageError::Failed(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill::storage::GrainStorage;
    fn load<'a, This: GrainStorage>(this: &'a This, grain: &'a gristmill::ClusterIdentity) {
        type_of(&This::load(this, grain))
            .is::<gristmill::storage::StorageFuture<'a, Option<gristmill::storage::Record>>>();
    }
    fn replace<'a, This: GrainStorage>(
        this: &'a This,
        grain: &'a gristmill::ClusterIdentity,
        old: Option<u64>,
        new: Option<gristmill::storage::Record>,
    ) {
        type_of(&This::replace(this, grain, old, new)).is::<gristmill::storage::StorageFuture<'a, ()>>();
    }
    fn reminders<'a, This: GrainStorage>(this: &'a This, grain: &'a gristmill::ClusterIdentity) {
        type_of(&This::reminders(this, grain))
            .is::<gristmill::storage::StorageFuture<'a, Vec<gristmill::storage::Reminder>>>();
    }
    fn replace_reminder<'a, This: GrainStorage>(
        this: &'a This,
        grain: &'a gristmill::ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<gristmill::storage::Reminder>,
    ) {
        type_of(&This::replace_reminder(this, grain, method, old, new))
            .is::<gristmill::storage::StorageFuture<'a, ()>>();
    }
    fn due_reminders<This: GrainStorage>(this: &This, now: u64, again: u64, limit: usize) {
        type_of(&This::due_reminders(this, now, again, limit)).is::<gristmill::storage::StorageFuture<'_, Vec<(gristmill::ClusterIdentity, gristmill::storage::Reminder)>>>();
    }
    fn commit<'a, This: GrainStorage>(this: &'a This, commit: &'a gristmill::storage::Commit) {
        type_of(&This::commit(this, commit)).is::<gristmill::storage::StorageFuture<'a, ()>>();
    }
    fn scan<'a, This: GrainStorage>(
        this: &'a This,
        keys: std::ops::Range<&'a [u8]>,
        order: gristmill::storage::Order,
        limit: usize,
    ) {
        type_of(&This::scan(this, keys, order, limit))
            .is::<gristmill::storage::StorageFuture<'a, Vec<(bytes::Bytes, bytes::Bytes)>>>();
    }
    fn count_rows<'a, This: GrainStorage>(this: &'a This, keys: std::ops::Range<&'a [u8]>) {
        type_of(&This::count_rows(this, keys)).is::<gristmill::storage::StorageFuture<'a, u64>>();
    }
    fn names<'a, This: GrainStorage>(
        this: &'a This,
        kind: &'a str,
        after: Option<&'a str>,
        order: gristmill::storage::Order,
        limit: usize,
    ) {
        type_of(&This::names(this, kind, after, order, limit))
            .is::<gristmill::storage::StorageFuture<'a, Vec<String>>>();
    }
    fn count_names<'a, This: GrainStorage>(this: &'a This, kind: &'a str) {
        type_of(&This::count_names(this, kind)).is::<gristmill::storage::StorageFuture<'a, u64>>();
    }
    fn load_many<'a, This: GrainStorage>(this: &'a This, kind: &'a str, names: &'a [String]) {
        type_of(&This::load_many(this, kind, names))
            .is::<gristmill::storage::StorageFuture<'a, Vec<Option<gristmill::storage::Record>>>>();
    }
    fn runs_sql<This: GrainStorage>(this: &This) {
        type_of(&This::runs_sql(this)).is::<bool>();
    }
    fn select<'a, This: GrainStorage>(this: &'a This, sql: &'a gristmill::storage::Sql) {
        type_of(&This::select(this, sql))
            .is::<gristmill::storage::StorageFuture<'a, Vec<gristmill::storage::SqlRow>>>();
    }
    fn check_configuration<This: GrainStorage>(this: &This) {
        type_of(&This::check_configuration(this)).is::<gristmill::storage::StorageFuture<'_, Vec<String>>>();
    }
    fn appended<This: GrainStorage>(this: &This, at_least: u64) {
        type_of(&This::appended(this, at_least)).is::<gristmill::storage::StorageFuture<'_, u64>>();
    }
    fn grains<'a, This: GrainStorage>(this: &'a This, after: Option<&'a gristmill::ClusterIdentity>, limit: usize) {
        type_of(&This::grains(this, after, limit))
            .is::<gristmill::storage::StorageFuture<'a, Vec<gristmill::ClusterIdentity>>>();
    }
};

const _: () = {
    use gristmill::storage::Reminder;
    fn public_fields(this: &Reminder) {
        type_of(&this.method).is::<String>();
        type_of(&this.due).is::<u64>();
        type_of(&this.period).is::<u64>();
        type_of(&this.version).is::<u64>();
    }
    fn late(this: &Reminder) {
        type_of(&Reminder::late(this)).is::<std::time::Duration>();
    }
};

const _: () = {
    use gristmill::storage::FromSqlValue;
    fn from_sql_value<This: FromSqlValue>(value: &gristmill::storage::SqlValue) {
        type_of(&This::from_sql_value(value)).is::<Option<This>>();
    }
};

const _: () = {
    use gristmill::storage::Sql;
    fn new(text: impl Into<std::borrow::Cow<'static, str>>) {
        type_of(&Sql::new(text)).is::<Sql>();
    }
    fn bind(this: Sql, value: impl TryInto<gristmill::storage::SqlValue>) {
        type_of(&Sql::bind(this, value)).is::<Sql>();
    }
    fn text(this: &Sql) {
        type_of(&Sql::text(this)).is::<&str>();
    }
    fn values(this: &Sql) {
        type_of(&Sql::values(this)).is::<&[gristmill::storage::SqlValue]>();
    }
};

const _: () = {
    use gristmill::storage::SqlRow;
    fn new(columns: std::sync::Arc<[String]>, values: Vec<gristmill::storage::SqlValue>) {
        type_of(&SqlRow::new(columns, values)).is::<SqlRow>();
    }
    fn get<T: gristmill::storage::FromSqlValue>(this: &SqlRow, column: &str) {
        type_of(&SqlRow::get::<T>(this, column)).is::<Result<T, gristmill::storage::StorageError>>();
    }
};

const _: () = {
    use gristmill::storage::SqlValue;
    fn public_fields(this: &SqlValue) {
        if let SqlValue::Bool(field_0) = this {
            type_of(field_0).is::<bool>();
        }
        if let SqlValue::Integer(field_0) = this {
            type_of(field_0).is::<i64>();
        }
        if let SqlValue::Real(field_0) = this {
            type_of(field_0).is::<f64>();
        }
        if let SqlValue::Text(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let SqlValue::Bytes(field_0) = this {
            type_of(field_0).is::<Vec<u8>>();
        }
        if let SqlValue::Time(field_0) = this {
            type_of(field_0).is::<std::time::SystemTime>();
        }
    }
};

const _: () = {
    use gristmill::network::TransportConfig;
    fn public_fields(this: &TransportConfig) {
        type_of(&this.frame_limit).is::<usize>();
        type_of(&this.queue_frames).is::<usize>();
        type_of(&this.queue_bytes).is::<usize>();
        type_of(&this.window).is::<usize>();
        type_of(&this.stall_timeout).is::<std::time::Duration>();
        type_of(&this.handshake_timeout).is::<std::time::Duration>();
        type_of(&this.max_handshakes).is::<usize>();
        type_of(&this.max_connections).is::<usize>();
        type_of(&this.linger).is::<std::time::Duration>();
        type_of(&this.sweep_interval).is::<std::time::Duration>();
    }
    fn lan() {
        type_of(&TransportConfig::lan()).is::<TransportConfig>();
    }
    fn test() {
        type_of(&TransportConfig::test()).is::<TransportConfig>();
    }
    fn validate(this: &TransportConfig) {
        type_of(&TransportConfig::validate(this)).is::<Result<(), gristmill::network::InvalidTransportConfig>>();
    }
};

const _: () = {
    use gristmill::network::Listener;
    fn accept<This: Listener>(this: &mut This) {
        type_of(&This::accept(this))
            .is::<gristmill::network::BoxFuture<'_, std::io::Result<gristmill::network::Stream>>>();
    }
    fn local_address<This: Listener>(this: &This) {
        type_of(&This::local_address(this)).is::<gristmill::network::Address>();
    }
};

const _: () = {
    use gristmill::network::Network;
    fn listen<'a, This: Network>(this: &'a This, address: &'a str) {
        type_of(&This::listen(this, address))
            .is::<gristmill::network::BoxFuture<'a, std::io::Result<Box<dyn gristmill::network::Listener>>>>();
    }
    fn connect<'a, This: Network>(this: &'a This, address: &'a str) {
        type_of(&This::connect(this, address))
            .is::<gristmill::network::BoxFuture<'a, std::io::Result<gristmill::network::Stream>>>();
    }
    fn resolve<'a, This: Network>(this: &'a This, address: &'a str) {
        type_of(&This::resolve(this, address))
            .is::<gristmill::network::BoxFuture<'a, std::io::Result<Vec<gristmill::network::Address>>>>();
    }
};

const _: () = {
    use gristmill::network::Stream;
    fn public_fields(this: &Stream) {
        type_of(&this.reader).is::<Box<dyn tokio::io::AsyncRead + Send + Unpin>>();
        type_of(&this.writer).is::<Box<dyn tokio::io::AsyncWrite + Send + Unpin>>();
        type_of(&this.remote).is::<String>();
    }
};

const _: () = {
    use gristmill::network::MemoryNetwork;
    fn new() {
        type_of(&MemoryNetwork::new()).is::<MemoryNetwork>();
    }
    fn host(this: &MemoryNetwork, name: &str) {
        type_of(&MemoryNetwork::host(this, name)).is::<gristmill::network::MemoryHost>();
    }
    fn cut(this: &MemoryNetwork, from: &str, to: &str) {
        type_of(&MemoryNetwork::cut(this, from, to)).is::<()>();
    }
    fn partition(this: &MemoryNetwork, one: &str, other: &str) {
        type_of(&MemoryNetwork::partition(this, one, other)).is::<()>();
    }
    fn heal(this: &MemoryNetwork) {
        type_of(&MemoryNetwork::heal(this)).is::<()>();
    }
    fn reset(this: &MemoryNetwork) {
        type_of(&MemoryNetwork::reset(this)).is::<()>();
    }
    fn crash(this: &MemoryNetwork, host: &str) {
        type_of(&MemoryNetwork::crash(this, host)).is::<()>();
    }
};

const _: () = {
    use gristmill::network::TcpNetwork;
    fn new() {
        type_of(&TcpNetwork::new()).is::<TcpNetwork>();
    }
};

const _: () = {
    use gristmill::network::Certificates;
    fn new(folder: impl AsRef<std::path::Path>, name: impl Into<String>) {
        type_of(&Certificates::new(folder, name)).is::<Certificates>();
    }
    fn also_name(this: Certificates, name: impl Into<String>) {
        type_of(&Certificates::also_name(this, name)).is::<Certificates>();
    }
    fn authority(this: Certificates, path: impl Into<std::path::PathBuf>) {
        type_of(&Certificates::authority(this, path)).is::<Certificates>();
    }
    fn certificate(this: Certificates, path: impl Into<std::path::PathBuf>) {
        type_of(&Certificates::certificate(this, path)).is::<Certificates>();
    }
    fn key(this: Certificates, path: impl Into<std::path::PathBuf>) {
        type_of(&Certificates::key(this, path)).is::<Certificates>();
    }
};
