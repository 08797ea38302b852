//! The processes of one cluster, with the default timing.

use std::cell::RefCell;
use std::sync::Arc;

use super::database::{self, Database};
use super::history::History;
use super::program::{DATABASE, DEADLINE, LISTEN, MEMORY, SEEDS, STRESS, WORKERS};
use super::replica::Replica;
use crate::lab::Lab;
use crate::process::{self, Node};

pub struct Deployment<'a> {
    lab: &'a Lab,
    url: String,
    /// How the nodes that start from now on find their cluster.
    pub discovery: Discovery,
    /// The number of worker threads of those nodes. With one, `pause` cannot stop a turn that has been admitted but has
    /// not read the clock yet, which the oracle would take for a turn that began after the pause.
    pub workers: usize,
    /// Whether those members also host movable and write-behind kinds.
    pub keeps_memory: bool,
    is_stressed: bool,
    /// All processes, including those that have ended.
    replicas: RefCell<Vec<Arc<Replica>>>,
}

#[derive(Debug, Clone, Copy)]
pub enum Discovery {
    Witness,
    /// No witness. The seeds are the hosts from 1 to this one.
    Seeds(usize),
}

impl<'a> Deployment<'a> {
    pub fn new(lab: &'a Lab, servers: &[&Database], discovery: Discovery) -> Self {
        Self {
            lab,
            url: database::url(servers),
            discovery,
            workers: 1,
            keeps_memory: false,
            is_stressed: false,
            replicas: RefCell::default(),
        }
    }

    /// Gives the members that start from now on a saturated pool, a busy runtime, and a database that is 20 ms away.
    pub fn add_stress(&mut self) {
        self.workers = 2;
        self.is_stressed = true;
    }

    /// Gives the nodes that start from now on another role in the database.
    pub fn log_in_as(&mut self, role: &str) {
        self.url = format!("postgres://{role}@{}", self.url.split_once('@').unwrap().1);
    }

    /// Starts members at the same time, and waits until they form one cluster.
    pub fn members<const N: usize>(&self, hosts: [usize; N]) -> [Arc<Replica>; N] {
        let members = hosts.map(|host| self.launch_member(host));
        agree(&members.each_ref());
        members
    }

    /// Starts a member, and waits until it has joined.
    pub fn member(&self, host: usize) -> Arc<Replica> {
        joined(self.launch_member(host))
    }

    /// Starts a member again after each failed start, as a platform does, until it has joined.
    pub fn member_with_retries(&self, host: usize) -> Arc<Replica> {
        let mut attempts = (0..5).map(|_| self.launch_member(host));
        attempts.find(|member| member.has_started()).expect("the member does not start")
    }

    /// Starts a client, and waits until it has a topology.
    pub fn client(&self, host: usize) -> Arc<Replica> {
        joined(self.launch_client(host))
    }

    /// One step of a rolling restart. On another host, the new member joins before the old one leaves.
    pub fn replace(&self, member: &mut Arc<Replica>, host: usize) {
        let surge = (host != member.host).then(|| self.member(host));
        member.leave(DEADLINE).unwrap();
        *member = surge.unwrap_or_else(|| self.member(host));
    }

    pub fn launch_member(&self, host: usize) -> Arc<Replica> {
        self.launch(host, Some(self.lab.address(host)))
    }

    pub fn launch_client(&self, host: usize) -> Arc<Replica> {
        self.launch(host, None)
    }

    /// Disconnects hosts and kills their processes, so that nothing answers or refuses a connection.
    pub fn vanish(&self, replicas: &[&Arc<Replica>]) {
        replicas.iter().for_each(|replica| self.lab.unplug(replica.host));
        replicas.iter().for_each(|replica| replica.kill());
    }

    /// Waits for the calls in flight, and returns what all processes have recorded.
    pub fn history(&self) -> History {
        let replicas = self.replicas.borrow();
        for replica in replicas.iter().filter(|replica| replica.ended().is_none() && replica.has_started()) {
            replica.ask("flush").unwrap();
        }
        History::parse(replicas.iter().flat_map(|replica| replica.lines()))
    }

    fn launch(&self, host: usize, listen: Option<String>) -> Arc<Replica> {
        // A benchmark ignores the arguments of a test.
        let mut command = self.lab.this_test_on(host);
        command.env(WORKERS, self.workers.to_string());
        if self.is_stressed && listen.is_some() {
            command.env(STRESS, "1");
        }
        if self.keeps_memory {
            command.env(MEMORY, "1");
        }
        command.env(DATABASE, &self.url).envs(listen.map(|address| (LISTEN, address)));
        if let Discovery::Seeds(last) = self.discovery {
            command.env(SEEDS, (1..=last).map(|seed| self.lab.address(seed)).collect::<Vec<_>>().join(","));
        }
        let node = Node::launch(command, &["--nocapture"]);
        let replica = Arc::new(Replica { host, node });
        self.replicas.borrow_mut().push(Arc::clone(&replica));
        replica
    }
}

/// Waits until each member's topology consists of exactly these members.
pub fn agree(members: &[&Arc<Replica>]) {
    process::agree(&nodes(members));
}

/// Waits until the members count each other towards the majority.
pub fn settle(members: &[&Arc<Replica>]) {
    process::settle(&nodes(members));
}

fn nodes<'a>(replicas: &[&'a Arc<Replica>]) -> Vec<&'a Node> {
    replicas.iter().map(|replica| &replica.node).collect()
}

fn joined(replica: Arc<Replica>) -> Arc<Replica> {
    assert!(replica.has_started(), "host {}: {:?}", replica.host, replica.printed("* failed"));
    replica
}
