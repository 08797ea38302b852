//! A struct grain without its type, so that the host and the job supervisor are compiled once and not for each kind.
//!
//! The generic functions here restore the types and call the generated code. Keep them small.

use std::any::{Any, TypeId, type_name};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;
use gristmill_core::transaction::job::job_name;
use gristmill_storage::Reminder;

use super::codec::{AnyCodec, AnyState};
use super::definition::{DeclaredIndex, Format, GrainState, Job, Method, Shape, View, has_waiting_caller};
use super::limit::JobLimit;
use super::run::Run;
use crate::call::{Call, Envelope, ErrorCode, GrainError, Reply, json};
use crate::grain::GrainContext;
use crate::grain::durable::turn::{Scope, Turn};
use crate::grain::stream::Outlet;
use crate::persistence::Driver;
use crate::request::GrainClient;
use crate::runtime::erased::downcast;

pub(crate) type Answer = Result<Reply, GrainError>;
pub(crate) type AnyServices = dyn Any + Send + Sync;
type AnyName = Box<dyn Any + Send + Sync>;

/// The [`View`] of any struct grain.
pub(crate) trait AnyView: Any + Send + Sync {
    fn scope(&self) -> &Scope;
}

/// What [`GrainState`] declares. A function is `None`, and is not compiled, if the grain has no method for it.
pub(crate) struct Definition {
    pub(crate) kind: &'static str,
    pub(crate) methods: &'static [Method],
    pub(crate) on_activate: Option<&'static Method>,
    pub(crate) on_deactivate: Option<&'static Method>,
    pub(crate) has_write_behind: bool,
    pub(crate) has_self_only: bool,
    /// `None` for a memory grain.
    pub(crate) format: Option<AnyFormat>,
    /// `None` unless it is a memory grain whose state moves.
    pub(crate) movable: Option<&'static dyn AnyCodec>,
    pub(crate) indexes: fn() -> Vec<DeclaredIndex>,
    pub(crate) default_state: fn() -> Arc<AnyState>,
    pub(crate) accepts_name: fn(&str) -> bool,
    parse_name: fn(&str) -> Result<AnyName, GrainError>,
    view: fn(Scope, AnyName) -> Box<dyn AnyView>,
    /// Runs a read that is not `async`, which needs no allocation.
    pub(crate) read_now: Option<fn(Invocation<'_>) -> Answer>,
    pub(crate) read_async: Option<fn(Invocation<'_>) -> BoxFuture<'_, Answer>>,
    pub(crate) stream: Option<RunStream>,
    pub(crate) hook: Option<RunHook>,
    pub(crate) job: Option<fn(JobInvocation<'_>) -> BoxFuture<'_, Answer>>,
    pub(crate) check_job: Option<CheckJob>,
    pub(crate) job_limit: Option<RunLimit>,
}

type CheckJob = fn(usize, &Call<'_>) -> Result<(), String>;
type RunLimit = fn(LimitInvocation<'_>) -> Result<JobLimit, String>;
type RunStream = fn(Invocation<'_>, Outlet) -> BoxFuture<'_, Answer>;
type RunHook = fn(Invocation<'_>) -> BoxFuture<'_, Result<Changed, GrainError>>;

/// The [`Format`] of any state.
#[derive(Clone, Copy)]
pub(crate) struct AnyFormat {
    pub(crate) codec: &'static dyn AnyCodec,
    pub(crate) schema: u32,
    pub(crate) reads_schema: u32,
}

/// The parameters of a change, a read or a stream.
pub(crate) struct Invocation<'a> {
    pub(crate) method: usize,
    pub(crate) call: Call<'a>,
    pub(crate) state: &'a AnyState,
    pub(crate) view: &'a (dyn Any + Send + Sync),
    pub(crate) services: &'a AnyServices,
}

/// The parameters of one attempt of a job.
pub(crate) struct JobInvocation<'a> {
    pub(crate) method: &'static Method,
    pub(crate) call: Call<'a>,
    pub(crate) scope: Scope,
    pub(crate) name: AnyName,
    pub(crate) run: Arc<Run>,
    pub(crate) due: u64,
    pub(crate) services: &'a AnyServices,
}

/// The parameters of the `job_limit` method.
pub(crate) struct LimitInvocation<'a> {
    pub(crate) state: &'a AnyState,
    pub(crate) queue: Option<&'a str>,
    pub(crate) view: &'a (dyn Any + Send + Sync),
    pub(crate) services: &'a AnyServices,
}

/// The result of a hook that has succeeded.
pub(crate) struct Changed {
    pub(crate) state: Arc<AnyState>,
    pub(crate) reply: Reply,
}

/// The sorts of methods that a grain has.
struct MethodShapes {
    sync_reads: bool,
    async_reads: bool,
    streams: bool,
    jobs: bool,
    write_behind: bool,
    self_only: bool,
}

impl Definition {
    pub(crate) const fn of<G: GrainState>() -> &'static Self {
        &const {
            let has = MethodShapes::of(G::__METHODS);
            let has_hooks = G::__ON_ACTIVATE.is_some() || G::__ON_DEACTIVATE.is_some();
            Self {
                kind: G::Client::KIND,
                methods: G::__METHODS,
                on_activate: G::__ON_ACTIVATE,
                on_deactivate: G::__ON_DEACTIVATE,
                has_write_behind: has.write_behind
                    || matches!(G::__ON_ACTIVATE, Some(hook) if hook.is_write_behind)
                    || matches!(G::__ON_DEACTIVATE, Some(hook) if hook.is_write_behind),
                has_self_only: has.self_only,
                format: match &G::__FORMAT {
                    Some(Format { codec, schema, reads_schema }) => {
                        Some(AnyFormat { codec, schema: *schema, reads_schema: *reads_schema })
                    }
                    None => None,
                },
                movable: match &G::__MOVABLE {
                    Some(codec) => Some(codec),
                    None => None,
                },
                indexes: G::__indexes,
                default_state: default_state::<G>,
                accepts_name: accepts_name::<G::Name>,
                parse_name: parse_name::<G::Name>,
                view: view::<G>,
                read_now: if has.sync_reads { Some(read_now::<G>) } else { None },
                read_async: if has.async_reads { Some(read_async::<G>) } else { None },
                stream: if has.streams { Some(stream::<G>) } else { None },
                hook: if has_hooks { Some(hook::<G>) } else { None },
                job: if has.jobs { Some(job::<G>) } else { None },
                check_job: if has.jobs { Some(G::__check_job) } else { None },
                job_limit: if G::__JOB_LIMIT.is_some() { Some(job_limit::<G>) } else { None },
            }
        }
    }

    pub(crate) const fn has_hooks(&self) -> bool {
        self.hook.is_some()
    }

    pub(crate) const fn has_jobs(&self) -> bool {
        self.job.is_some()
    }

    /// Returns the method that handles a message.
    #[inline(always)]
    pub(crate) fn find(&self, envelope: &Envelope) -> Option<&'static Method> {
        let name = &*envelope.message;
        let is_json = json::is_object(&envelope.data);
        let exact = self.methods.iter().find(|method| method.name == name && method.is_prost != is_json);
        exact.or_else(|| self.find_without_message(envelope)).or_else(|| self.find_child(name))
    }

    #[inline(never)]
    fn find_child(&self, name: &str) -> Option<&'static Method> {
        let job = Some(job_name(name)).filter(|job| job.len() < name.len())?;
        self.methods.iter().find(|method| method.name == job && method.shape == Shape::Job)
    }

    /// Other prost messages need a method of their own: they have arguments, or their caller would decode the JSON
    /// reply as prost, possibly to a wrong value.
    #[inline(never)]
    fn find_without_message(&self, envelope: &Envelope) -> Option<&'static Method> {
        self.methods.iter().filter(|method| method.name == &*envelope.message).find(|method| {
            let is_timed = envelope.data.decode().is_ok_and(|reminder: Reminder| reminder.method == method.name);
            is_timed || envelope.data.is_empty() && !method.has_arguments && !has_waiting_caller(envelope)
        })
    }

    /// Parses the name of a grain.
    pub(crate) fn name(&self, context: &GrainContext) -> Result<AnyName, GrainError> {
        (self.parse_name)(&context.identity.identity)
    }

    /// Creates the view of an activation, and with it the turn that all its changes share.
    pub(crate) fn view(&self, context: &GrainContext, driver: &Arc<Driver>) -> Result<Box<dyn AnyView>, GrainError> {
        Ok((self.view)(Scope { context: context.for_turn(), driver: Arc::clone(driver) }, self.name(context)?))
    }
}

impl MethodShapes {
    const fn of(mut methods: &[Method]) -> Self {
        let mut has = Self {
            sync_reads: false,
            async_reads: false,
            streams: false,
            jobs: false,
            write_behind: false,
            self_only: false,
        };
        while let [method, rest @ ..] = methods {
            match method.shape {
                Shape::Change => {}
                Shape::Read if method.is_async => has.async_reads = true,
                Shape::Read => has.sync_reads = true,
                Shape::Stream => has.streams = true,
                Shape::Job => has.jobs = true,
            }
            has.write_behind |= method.is_write_behind;
            has.self_only |= method.is_self_only;
            methods = rest;
        }
        has
    }
}

impl<G: 'static> AnyView for View<G> {
    fn scope(&self) -> &Scope {
        &self.0.scope
    }
}

fn hook<G: GrainState>(invocation: Invocation<'_>) -> BoxFuture<'_, Result<Changed, GrainError>> {
    let Invocation { method, call, state, view, services } = invocation;
    Box::pin(async move {
        let mut state = G::clone(downcast(state));
        let reply = state.__change(method, call, &downcast::<View<G>>(view).0, downcast(services)).await?;
        Ok(Changed { state: Arc::new(state), reply })
    })
}

fn read<G: GrainState>(
    Invocation { method, call, state, view, services }: Invocation<'_>,
) -> impl Future<Output = Answer> + Send {
    G::__read(downcast(state), method, call, downcast(view), downcast(services))
}

fn read_now<G: GrainState>(invocation: Invocation<'_>) -> Answer {
    match pin!(read::<G>(invocation)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(answer) => answer,
        Poll::Pending => unreachable!("the generated code awaits only `async` methods"),
    }
}

fn read_async<G: GrainState>(invocation: Invocation<'_>) -> BoxFuture<'_, Answer> {
    Box::pin(read::<G>(invocation))
}

fn stream<G: GrainState>(invocation: Invocation<'_>, outlet: Outlet) -> BoxFuture<'_, Answer> {
    let Invocation { method, call, state, view, services } = invocation;
    Box::pin(G::__stream(downcast(state), method, call, downcast(view), downcast(services), outlet))
}

fn job<G: GrainState>(invocation: JobInvocation<'_>) -> BoxFuture<'_, Answer> {
    let JobInvocation { method, call, scope, name, run, due, services } = invocation;
    let job = Job { view: View(Turn::new(scope, name)), run, method: method.name, due };
    Box::pin(async move { G::__job(method.id, call, &job, downcast(services)).await })
}

fn job_limit<G: GrainState>(invocation: LimitInvocation<'_>) -> Result<JobLimit, String> {
    let LimitInvocation { state, queue, view, services } = invocation;
    G::__JOB_LIMIT
        .map_or(Ok(JobLimit::new()), |method| method(downcast(state), queue, downcast(view), downcast(services)))
}

fn default_state<G: GrainState>() -> Arc<AnyState> {
    Arc::new(G::default())
}

fn view<G: GrainState>(scope: Scope, name: AnyName) -> Box<dyn AnyView> {
    Box::new(View::<G>(Turn::new(scope, name)))
}

fn accepts_name<N: json::Value>(text: &str) -> bool {
    json::name_from_text::<N>(text).is_some()
}

fn parse_name<N: json::Value + Sync>(text: &str) -> Result<AnyName, GrainError> {
    // Every text is a valid `String`, so the default name type needs no JSON.
    if TypeId::of::<N>() == TypeId::of::<String>() {
        return Ok(Box::new(text.to_owned()));
    }
    match json::name_from_text::<N>(text) {
        Some(name) => Ok(Box::new(name)),
        None => Err(invalid_name(text, type_name::<N>())),
    }
}

fn invalid_name(text: &str, name_type: &str) -> GrainError {
    let problem = format!(
        "the name {text:?} is not a valid `{name_type}`: call through the client, or write its JSON without spaces"
    );
    GrainError::new(ErrorCode::InvalidArgument, problem)
}
