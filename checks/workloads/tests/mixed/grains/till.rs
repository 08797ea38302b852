//! The hosted actor. It ignores the effects of a change, and any planned error ends it.

use std::sync::Arc;

use gristmill::hosting::HostedCall;
use gristmill::ractor::{Actor, ActorProcessingErr, ActorRef};
use gristmill::{GrainContext, Reply};

use super::client::TAG;
use super::execution::Execution;
use crate::recorder::Recorder;

#[derive(Clone)]
pub(super) struct Till(pub(super) Recorder);

impl Actor for Till {
    type Msg = HostedCall;
    type State = Arc<GrainContext>;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        _: ActorRef<HostedCall>,
        context: Self::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(context)
    }

    async fn handle(
        &self,
        _: ActorRef<HostedCall>,
        call: HostedCall,
        context: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let (execution, answer) = call.open(|call, answer| {
            let change = serde_json::from_str(&call.decode::<String>().unwrap()).unwrap();
            (Execution { tag: call.metadata(TAG), ..Execution::new(context, &self.0, &[], change) }, answer)
        });
        self.0.record_and_note(execution.clone());
        let id = execution.finish().await?;
        answer.send(Reply::message(&id.0));
        Ok(())
    }
}
