//! The grains whose data is in this directory. The writer and the tests share them.

use std::time::{Duration, SystemTime};

use gristmill::calls::AtomicParts;
use gristmill::durable::{Job, Recurrence};
use gristmill::{CallError, ClusterContext, Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

pub const HOUR: Duration = Duration::from_secs(60 * 60);

/// The hours since Friday, 1 January 2100, 00:00 UTC. The writer ran from hour 0 to hour 1.
pub fn hour(hours: u32) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800) + hours * HOUR
}

#[derive(Clone, Copy, PartialEq)]
pub enum Phase {
    Writing,
    Reading,
}

pub struct Services {
    phase: Phase,
    context: ClusterContext,
}

pub fn kinds(phase: Phase) -> [Kind; 2] {
    [Kind::with_context::<Card>(move |context| Services { phase, context }), Kind::of::<Kiosk>()]
}

/// Bob pays Ann, so the order of the arguments differs from that of the visits.
pub fn transfer(context: &ClusterContext, points: u64) -> impl AtomicParts<Output = (u64, u64), Refusal = Missing> {
    (CardClient::new(context, "bob").spend(points), CardClient::new(context, "ann").add(points))
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("{0} points are missing")]
pub struct Missing(pub u64);

/// Its name determines its role.
#[gristmill::value]
#[derive(Default, Clone)]
pub struct Card {
    points: u64,
    log: Vec<String>,
}

#[gristmill::grain]
impl Card {
    pub fn points(&self) -> u64 {
        self.points
    }

    pub fn log(&self) -> Vec<String> {
        self.log.clone()
    }

    pub fn check(&self, points: u64) -> Result<(), Missing> {
        if points > self.points { Err(Missing(points - self.points)) } else { Ok(()) }
    }

    pub fn add(&mut self, points: u64) -> u64 {
        self.points += points;
        self.points
    }

    pub fn spend(&mut self, points: u64) -> Result<u64, Missing> {
        self.check(points)?;
        self.points -= points;
        Ok(self.points)
    }

    pub fn start(&mut self, turn: &Turn<Self>) {
        // 10:00 in this zone is 01:00 UTC.
        const ZONE: &str = "Asia/Tokyo";
        let me = turn.me();
        match turn.name().as_str() {
            "cron" => drop(turn.every(Recurrence::cron("0 10-12 * JAN FRI", ZONE)).send(me.tick())),
            "twice" => drop(turn.every(Recurrence::days(1, ZONE).at(10, 0).and_at(12, 0)).send(me.tick())),
            "revoking" => turn.send(me.work()).or(me.note("fallback".into())),
            _ => drop(turn.send(me.work())),
        }
    }

    /// The second activation replaces a call that is due.
    #[call(on_activate)]
    fn open(&mut self, turn: &Turn<Self>, services: &Services) {
        if services.phase == Phase::Writing && turn.name() == "hooked" {
            let time = if turn.now() < hour(1) { hour(1) } else { hour(3) };
            turn.at(time).send(turn.me().tick());
        }
    }

    fn tick(&mut self, turn: &Turn<Self>, services: &Services) -> Result<(), CallError> {
        if services.phase == Phase::Writing && turn.name() == "hooked" {
            return Err(CallError::failed("the card is locked"));
        }
        self.log.push(format!("hour {}", turn.due().duration_since(hour(0)).unwrap().div_duration_f64(HOUR)));
        Ok(())
    }

    fn note(&mut self, line: String) {
        self.log.push(line);
    }

    async fn borrow(&mut self, turn: &Turn<Self>) -> Result<u64, CallError<Missing>> {
        CardClient::new(turn, "bank").spend(1).once(turn.id().to_string()).await
    }

    async fn stall(&mut self) {
        tokio::time::sleep(HOUR).await;
    }

    async fn work(job: &Job<Self>, services: &Services) -> Result<(), Missing> {
        let card = |name: &str| CardClient::new(&services.context, name);
        job.update("begin", |card, _| card.log.push("begun".into())).await;
        let outcome = match job.name().as_str() {
            "trading" => {
                let small = job.atomically("small", transfer(&services.context, 10)).await;
                let large = job.atomically("large", transfer(&services.context, 500)).await;
                job.sleep("sleep", HOUR).await;
                format!("{small:?} {large:?}")
            }
            "calling" => job.call("borrow", card("broker").borrow()).await?.to_string(),
            "updating" => job.update("spend", |card, _| card.spend(1)).await?.to_string(),
            "failing" => {
                let lender = card("lender");
                job.step("spend", async |step| Ok(lender.spend(1).once(step.key).await?)).await.to_string()
            }
            _ => {
                timeout(Duration::from_secs(1), job.call("stall", card("slow").stall())).await;
                return Err(Missing(0));
            }
        };
        job.update("end", |card, _| card.log.push(outcome)).await;
        Ok(())
    }
}

/// It has no record, so its commit needs a receipt.
#[derive(Default, Clone)]
pub struct Kiosk;

#[gristmill::grain(memory)]
impl Kiosk {
    pub fn greet(&mut self, turn: &Turn<Self>) {
        turn.send(CardClient::new(turn, "guest").note("welcome".into()));
    }
}
