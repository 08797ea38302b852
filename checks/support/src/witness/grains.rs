//! The grains of the workload. Each prints when its activation and its turns begin.

use std::time::Duration;

use gristmill::{ClusterContext, GrainContext, GrainError, Kind, RequestError, State, Turn};

use super::history::{self, Call, Operation, now};

/// The number of grains of each kind. Each of five members hosts some, except in one of 250 clusters.
pub const GRAINS: usize = 32;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Entries {
    #[prost(fixed64, repeated, tag = "1")]
    pub(crate) entries: Vec<u64>,
}

#[gristmill::grain]
pub(crate) trait Journal {
    /// Returns the new length.
    async fn append(&mut self, entry: u64, turn: &Turn) -> Result<u64, GrainError>;
    async fn length(&self) -> Result<u64, GrainError>;
}

#[gristmill::grain]
pub(crate) trait Echo {
    async fn ping(&self) -> Result<(), GrainError>;
}

#[derive(Default)]
struct JournalGrain {
    activation: Activation,
    state: State<Entries>,
}

#[derive(Default)]
struct EchoGrain {
    activation: Activation,
}

#[derive(Default)]
struct Activation {
    grain: String,
    id: String,
}

pub(crate) fn kinds() -> [Kind; 3] {
    [JournalGrain::kind(JournalGrain::default), EchoGrain::kind(EchoGrain::default), super::stress::kind()]
}

/// The name of the grain that receives an operation.
pub(crate) fn name(operation: Operation, number: usize) -> String {
    format!("{}-{number}", if operation == Operation::Ping { "echo" } else { "journal" })
}

/// Makes a call and prints it. Returns whether it succeeded.
pub(crate) async fn call(context: &ClusterContext, operation: Operation, number: usize, deadline: Duration) -> bool {
    let grain = name(operation, number);
    let began = now();
    let outcome: Result<u64, RequestError> = match operation {
        Operation::Write => JournalClient::new(context, &grain).deadline(deadline).append(began).await,
        Operation::Read => JournalClient::new(context, &grain).deadline(deadline).length().await,
        Operation::Ping => EchoClient::new(context, &grain).deadline(deadline).ping().await.map(|()| 0),
    };
    let call = Call { operation, grain, began, ended: now(), outcome: outcome.map_err(|error| format!("{error:?}")) };
    println!("{call}");
    call.outcome.is_ok()
}

impl Journal for JournalGrain {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.activation = Activation::begin(context);
        self.state = State::load(context).await?;
        Ok(())
    }

    async fn append(&mut self, entry: u64, _: &Turn) -> Result<u64, GrainError> {
        self.activation.begin_turn();
        self.state.save(|state| state.entries.push(entry)).await?;
        Ok(self.state.entries.len() as u64)
    }

    async fn length(&self) -> Result<u64, GrainError> {
        self.activation.begin_turn();
        Ok(self.state.entries.len() as u64)
    }
}

impl Echo for EchoGrain {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.activation = Activation::begin(context);
        Ok(())
    }

    async fn ping(&self) -> Result<(), GrainError> {
        self.activation.begin_turn();
        Ok(())
    }
}

impl Activation {
    fn begin(context: &GrainContext) -> Self {
        let id = format!("{}@{}", context.cluster().address(), now());
        let activation = Self { grain: context.identity().identity.to_string(), id };
        activation.begin_turn();
        activation
    }

    fn begin_turn(&self) {
        println!("{}", history::Turn { began: now(), grain: self.grain.clone(), activation: self.id.clone() });
    }
}
