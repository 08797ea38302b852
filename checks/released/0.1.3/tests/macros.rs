//! Further forms of the options that 0.1.3 added to `#[call]`. The code is only compiled.

use gristmill::calls::Request;
use gristmill::hosting::DeactivationReason;
use gristmill::{CallError, Turn};
use serde::{Deserialize, Serialize};

use crate::type_of;

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("offline")]
struct Offline;

trait Radio: Send + Sync {}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Sensor(u32);

#[gristmill::grain(name_type = u64)]
impl Sensor {
    #[call(on_activate, write_behind)]
    async fn start(&mut self, _: &Turn<Self>, _: &dyn Radio) -> Result<(), CallError> {
        Ok(())
    }

    #[call(write_behind, on_deactivate)]
    async fn stop(&mut self, _: &Turn<Self>, _: &dyn Radio, _reason: DeactivationReason) -> Result<(), Offline> {
        Ok(())
    }

    #[call(subscriber, write_behind)]
    fn heard(&mut self, value: u32) {}

    #[call(write_behind, self_only)]
    async fn set(&mut self, value: u32) -> Result<u32, Offline> {
        Ok(std::mem::replace(&mut self.0, value))
    }
}

/// The client has no methods for the hooks.
impl SensorClient {
    fn start(&self) {
        type_of(&self.set(1)).is::<Request<u32, Offline>>();
    }

    fn stop(&self) {}
}
