//! Packet filters on the hosts of a lab.

use super::lab::{self, Lab};

impl Lab {
    /// Applies an nftables rule to the packets that a host receives from these others.
    pub(crate) fn filter(&self, host: usize, from: &[usize], rule: &str) -> Result<(), String> {
        let sources = from.iter().map(|&host| lab::address(host)).collect::<Vec<_>>().join(", ");
        let chain = format!("type filter hook input priority 0; ip saddr {{ {sources} }} {rule};");
        lab::run(self.on(host, "nft").arg(format!("table ip faults {{ chain input {{ {chain} }}; }}"))).map(drop)
    }

    pub(crate) fn remove_filters(&self, host: usize) {
        lab::run(self.on(host, "nft").arg("delete table ip faults")).unwrap();
    }
}
