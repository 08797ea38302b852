//! A trait grain that hands its count over.

use std::sync::{Arc, Mutex};

use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef};
use gristmill::{
    Call, ClusterContext, DeactivationReason, ErrorCode, Grain, GrainContext, GrainError, HostedCall, Kind, Reply,
};
use tokio::time::sleep;

use crate::harness::SECOND;

/// What the hooks do.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) enum Hooks {
    #[default]
    Work,
    FailToStart(ErrorCode),
    StartSlowly,
    HangAtStart,
    IgnoreMessage,
    SendOtherType,
    SendTooMuch,
    SendNothing,
}

/// Shared by the members of a test.
#[derive(Debug, Default, Clone)]
pub(super) struct Script {
    hooks: Arc<Mutex<Hooks>>,
    starts: Arc<Mutex<Vec<u64>>>,
}

pub(super) struct Lobby {
    script: Script,
    count: u64,
}

impl Script {
    pub(super) fn kind(&self) -> Kind {
        let script = self.clone();
        Kind::new("lobby", move || Lobby { script: script.clone(), count: 0 })
    }

    pub(super) fn hosted_kind(&self) -> Kind {
        let script = self.clone();
        Kind::actor("lobby", move || script.clone())
    }

    pub(super) fn set(&self, hooks: Hooks) {
        *self.hooks.lock().unwrap() = hooks;
    }

    /// The count with which each activation has started.
    pub(super) fn starts(&self) -> Vec<u64> {
        self.starts.lock().unwrap().clone()
    }

    fn hooks(&self) -> Hooks {
        self.hooks.lock().unwrap().clone()
    }
}

impl Grain for Lobby {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        if self.script.hooks() != Hooks::IgnoreMessage {
            self.count = context.handed_over().unwrap_or_default();
        }
        match self.script.hooks() {
            Hooks::FailToStart(code) => return Err(GrainError::new(code, "the lobby is closed")),
            Hooks::HangAtStart => std::future::pending().await,
            Hooks::StartSlowly => sleep(3 * SECOND).await,
            _ => {}
        }
        self.script.starts.lock().unwrap().push(self.count);
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        assert_eq!(context.handed_over::<u64>(), None);
        let command: String = call.decode()?;
        if !command.is_empty() {
            sleep(2 * SECOND).await;
        }
        match command.as_str() {
            "stop" => context.stop(),
            "hand over" => context.hand_over(&self.count),
            _ => {}
        }
        self.count += 1;
        Reply::message(&self.count)
    }

    async fn on_deactivate(&mut self, _: DeactivationReason, context: &GrainContext) {
        match self.script.hooks() {
            Hooks::SendOtherType => context.hand_over(&self.count.to_string()),
            Hooks::SendTooMuch => context.hand_over(&"x".repeat(16 << 20)),
            Hooks::SendNothing => {}
            _ => context.hand_over(&self.count),
        }
    }
}

/// The lobby as a hosted actor, which ignores commands.
impl Actor for Script {
    type Msg = HostedCall;
    type State = (Lobby, Arc<GrainContext>);
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        _: ActorRef<HostedCall>,
        context: Arc<GrainContext>,
    ) -> Result<Self::State, ActorProcessingErr> {
        let mut lobby = Lobby { script: self.clone(), count: 0 };
        lobby.on_activate(&context).await?;
        Ok((lobby, context))
    }

    async fn handle(
        &self,
        _: ActorRef<HostedCall>,
        call: HostedCall,
        (lobby, _): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        lobby.count += 1;
        call.open(|_, answer| answer.send(Reply::message(&lobby.count)));
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<HostedCall>,
        (lobby, context): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        context.hand_over(&lobby.count);
        Ok(())
    }
}

/// Returns the new count.
pub(super) async fn add(context: &ClusterContext, name: u64) -> u64 {
    add_after(context, name, "").await
}

/// The command runs after two seconds.
pub(super) async fn add_after(context: &ClusterContext, name: u64, command: &str) -> u64 {
    context.grain(("lobby", name.to_string())).request(command.to_owned()).await.unwrap()
}
