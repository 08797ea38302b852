//! An auction house. Without arguments it runs `tests.rs`. This command serves its web page on port 8080:
//! ```text
//! $ cargo run -p gristmill-examples --example auction -- auction.sqlite 127.0.0.1:8080 127.0.0.1:7711 127.0.0.1:7711
//! ```
//! `cargo test --workspace --test simulated_examples auction` runs `simulation.rs`.

mod gateway;
mod house;
mod tests;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => tests::run().await,
        arguments => gateway::serve(arguments.try_into().map_err(|_| "arguments: DATABASE HTTP LISTEN SEEDS")?).await,
    }
}
