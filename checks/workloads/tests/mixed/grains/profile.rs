//! A struct grain in two versions.

pub(crate) mod first {
    use gristmill::{CallError, Turn};
    use serde::{Deserialize, Serialize};

    use crate::change::{Change, ExecutionId};
    use crate::grains::execution::{Refused, execute};
    use crate::recorder::Recorder;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(crate) struct Profile {
        log: Vec<ExecutionId>,
    }

    #[gristmill::grain]
    impl Profile {
        pub async fn apply(
            &mut self,
            turn: &Turn<Self>,
            recorder: &Recorder,
            change: Change,
        ) -> Result<ExecutionId, CallError<Refused>> {
            execute(turn, recorder, &mut self.log, change).finish().await
        }
    }
}

pub(crate) mod next {
    use gristmill::{CallError, Turn};
    use serde::{Deserialize, Serialize};

    use crate::change::{Change, ExecutionId};
    use crate::grains::execution::{Refused, execute};
    use crate::recorder::Recorder;

    #[derive(Default, Clone, Serialize, Deserialize)]
    pub(crate) struct Profile {
        pub(crate) log: Vec<ExecutionId>,
        /// The entries of the log that this version has added.
        #[serde(default)]
        pub(crate) upgraded: Vec<ExecutionId>,
    }

    #[gristmill::grain]
    impl Profile {
        /// It has another name in the code, and a further parameter.
        #[call(name = "apply")]
        pub async fn update(
            &mut self,
            turn: &Turn<Self>,
            recorder: &Recorder,
            change: Change,
            _comment: Option<String>,
        ) -> Result<ExecutionId, CallError<Refused>> {
            let execution = execute(turn, recorder, &mut self.log, change);
            self.upgraded.push(execution.id);
            execution.finish().await
        }
    }
}
