//! The member program from the guide, and a client that calls its accounts. The end-to-end tests run them in
//! containers.
//!
//! ```text
//! shop         a member
//! shop call    a client, with the same environment
//! ```
//!
//! The client prints `members N` when the member count changes, `answered N` after every hundred calls, and `error …`
//! for each failed call.

/// The program that the guide shows.
#[allow(missing_docs, unreachable_pub)]
mod member {
    include!("../../../../examples/containers/member.rs");

    pub(super) fn run() -> Result<(), Box<dyn std::error::Error>> {
        main();
        Ok(())
    }
}

use std::env;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig};

use crate::member::AccountClient;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    if env::args().nth(1).is_some() { call() } else { member::run() }
}

#[tokio::main]
async fn call() -> Result<(), Box<dyn std::error::Error>> {
    let config = ClusterConfig::builder("shop").seeds([env::var("SEEDS")?]).secret(env::var("SECRET")?).build()?;
    let (_client, context) = ClusterActor::start_client(config).await?;
    let mut members = 0;
    let mut answered = 0_u64;
    for account in (0..50).cycle() {
        let seen = context.topology().members().len();
        if seen != members {
            members = seen;
            println!("members {members}");
        }
        match AccountClient::new(&context, account.to_string()).deposit(1).await {
            Ok(_) => answered += 1,
            Err(error) => println!("error {error}"),
        }
        if answered.is_multiple_of(100) {
            println!("answered {answered}");
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}
