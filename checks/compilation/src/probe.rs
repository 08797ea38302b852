use std::fs;

use crate::compile::{Build, Cost, compile};

/// A probe returns its future in a box, because the compiler generates no code for one that nothing can poll.
const PRELUDE: &str = "pub type Task = std::pin::Pin<Box<dyn Future<Output = Option<u64>> + Send>>;\n";

/// Each copy appends its number to these names. Otherwise the optimizer would merge the functions of the copies.
const NUMBERED_NAMES: [&str; 2] = ["Account", "cents"];

const FURTHER_COPIES: u32 = 3;

/// A piece of a user's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// The baseline: an actor with three messages, which is spawned and called.
    RactorActor,
    /// A stored grain with the actor's types, two changes and a read; its kind, and its client's calls.
    StructGrain,
    /// The same as a trait grain with a `State`.
    TraitGrain,
    /// A stored struct grain with a job, a stream and both hooks.
    JobStreamHooks,
    /// [`StructGrain`](Self::StructGrain) with a contract, and the routes of its methods.
    StructGrainWithRoutes,
    /// A test that calls `simulate`.
    Simulation,
    /// A member on PostgreSQL or SQLite and a client, from their configuration to their end.
    NodeStart,
    /// `Actor::spawn` of a `ClusterActor`.
    NodeSpawn,
}

impl Probe {
    /// The cost of a crate that has only this probe.
    pub fn first(self, build: Build) -> Cost {
        self.compile(1, build)
    }

    /// The cost of one more copy with types of its own: a third of the difference between four copies and one.
    pub fn further(self, build: Build) -> Cost {
        let one = self.first(build);
        let all = self.compile(1 + FURTHER_COPIES, build);
        assert!(all.bytes > one.bytes, "the copies of {self:?} have no code");
        Cost {
            bytes: (all.bytes - one.bytes) / u64::from(FURTHER_COPIES),
            cpu_time: all.cpu_time.zip(one.cpu_time).map(|(all, one)| all.saturating_sub(one) / FURTHER_COPIES),
        }
    }

    fn compile(self, copies: u32, build: Build) -> Cost {
        let modules: String = (0..copies).map(|number| self.module(number)).collect();
        let cfg = (self == Self::StructGrainWithRoutes).then_some("contract");
        compile(&format!("{PRELUDE}{modules}"), cfg, build)
    }

    fn module(self, number: u32) -> String {
        let read = |file| fs::read_to_string(format!("{}/probes/{file}.rs", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let mut items: String = self.files().iter().map(read).collect();
        for name in NUMBERED_NAMES {
            items = items.replace(name, &format!("{name}{number}"));
        }
        format!("pub mod copy{number} {{\n{items}}}\n")
    }

    const fn files(self) -> &'static [&'static str] {
        match self {
            Self::RactorActor => &["types", "ractor_actor"],
            Self::StructGrain => &["types", "struct_grain"],
            Self::TraitGrain => &["trait_grain"],
            Self::JobStreamHooks => &["job_stream_hooks"],
            Self::StructGrainWithRoutes => &["types", "struct_grain", "http_routes"],
            Self::Simulation => &["simulation"],
            Self::NodeStart => &["node_start"],
            Self::NodeSpawn => &["node_spawn"],
        }
    }
}
