//! Partitions between members. Each member accepts its connections through a relay, which a file can pause.

use std::time::Duration;
use std::{fs, io};

use gristmill::ClusterConfigBuilder;
use gristmill_support::proxy::{Incoming, Proxy};
use tokio::io::copy_bidirectional;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::members;

/// It lists the addresses of the isolated members.
const FILE: &str = "isolated";

/// Pauses the connections that these members have accepted, and resumes those of the others.
pub(crate) fn isolate(addresses: &[&str]) {
    fs::write(members::directory().join(FILE), addresses.join("\n")).unwrap();
}

/// Puts the relay at the address of this member process, which then listens at another one. That needs Linux.
pub(crate) fn relay(config: ClusterConfigBuilder) -> ClusterConfigBuilder {
    let public = members::address();
    let private = public.replace("127.0.0.1", "127.0.0.2");
    let (isolation, is_isolated) = watch::channel(false);
    tokio::spawn(watch_file(public.clone(), isolation));
    Proxy::start_at(&public, &private, move |incoming| forward(incoming, is_isolated.clone())).detach();
    config.listen(private).advertise(public)
}

async fn watch_file(address: String, isolation: watch::Sender<bool>) {
    loop {
        let listed = fs::read_to_string(members::directory().join(FILE)).unwrap_or_default();
        let is_listed = listed.lines().any(|line| line == address);
        isolation.send_if_modified(|is_isolated| std::mem::replace(is_isolated, is_listed) != is_listed);
        sleep(Duration::from_millis(20)).await;
    }
}

/// As with a real partition, data that waits is delivered afterwards.
async fn forward(incoming: Incoming, mut is_isolated: watch::Receiver<bool>) -> io::Result<()> {
    let (mut peer, mut member) = incoming.connect().await?;
    let mut copying = std::pin::pin!(copy_bidirectional(&mut peer, &mut member));
    loop {
        drop(is_isolated.wait_for(|is_isolated| !is_isolated).await);
        tokio::select! {
            biased;
            _ = is_isolated.changed() => {}
            copied = &mut copying => return copied.map(drop),
        }
    }
}
