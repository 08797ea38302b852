//! Mistakes that the macro finds. The grains are also used, which must not cause a further error.
#![allow(unused)]

use gristmill::{CallError, ClusterContext, GrainContext, Kind, Turn, View};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Account {
    owner: String,
}

pub struct Mailer;

mod anyhow {
    pub type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;
}

#[gristmill::grain]
impl Account {
    pub fn new(owner: String) -> Self {
        //^ `new` must take `&mut self` (a change), `&self` (a read) or `&Job<Self>` | another `impl` block
        Self { owner }
    }

    pub fn close(self) {}
    //^ `close` must take `&mut self`

    fn is_owner(&self, name: &str) -> bool {
        //^ `&str` cannot be sent to a grain: write `String` | another `impl` block
        self.owner == name
    }

    pub fn tag(&mut self, mailer: &Mailer, tags: &[String]) {}
    //^ `&[String]` cannot be sent to a grain: write `Vec<String>`

    pub fn note(&mut self, note: Option<&str>) {}
    //^ `Option<&str>` cannot be sent to a grain | owns its data

    pub fn rename(&mut self, owner: impl Into<String>) {}
    //^ `impl Into<String>` cannot be sent to a grain: use a concrete type

    pub fn owner(&self) -> &str {
        //^ `&str` cannot be sent to a caller: return an owned `String`
        &self.owner
    }

    pub fn audit(&self) -> anyhow::Result<u64> {
        //^ `anyhow::Result<u64>` hides the error type | `Result<T, CallError>`
        Ok(0)
    }

    pub fn turn_in_read(&self, turn: &Turn<Self>) {}
    //^ `Account` with `&self` cannot take a `&Turn<Self>`: write `&View<Self>`, or `&mut self`

    pub fn view_in_change(&mut self, view: &View<Self>) {}
    //^ `Account` with `&mut self` cannot take a `&View<Self>`: write `&Turn<Self>`, or `&self`

    pub fn bare_turn(&mut self, turn: &Turn, cents: u64) {
        //^ cannot take a `&Turn`: write `&Turn<Self>`
        turn.send(turn.me().bare_turn(cents));
    }

    pub fn bare_view(&self, view: &View) -> String {
        //^ cannot take a `&View`: write `&View<Self>`
        view.name().clone()
    }

    pub fn trait_context(&mut self, context: &GrainContext) {}
    //^ cannot take a `&GrainContext`: write `&Turn<Self>`

    #[call(idempotent)]
    //^ write `client.method().idempotent()`
    pub fn reset(&mut self) {}
}

async fn use_account(context: &ClusterContext) -> Result<usize, CallError> {
    Kind::with::<Account>(Mailer);
    let account = AccountClient::new(context, "alice");
    account.tag(&["new".into()]).await?;
    account.rename("bob").once("key").await?;
    account.turn_in_read().await?;
    // rustc reports a method call on the awaited result of any erroneous type, so this one needs an annotation.
    let owner: String = account.owner().await?;
    Ok(owner.len())
}

#[gristmill::grain]
#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Cart;
//^ move it to `impl Cart { … }`

impl Cart {
    pub fn clear(&mut self) {}
}

async fn use_cart(context: &ClusterContext) -> Result<(), CallError> {
    CartClient::new(context, "alice").clear().await
}
