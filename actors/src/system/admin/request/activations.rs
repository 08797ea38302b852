//! Lists the grains of an erasure that are in a member's memory. They may have stored nothing yet.

use gristmill_core::Member;
use gristmill_messages::{ActivationId, ClusterIdentity};

use crate::call::schema::inspection::{ActivationPage, ActivationSearch, ErasureScope};
use crate::node::Node;

/// A page ends once its identities have this size. Each page scans the whole directory.
const MAX_PAGE_BYTES: usize = 256 * 1024;

impl ErasureScope {
    pub(crate) fn is_hosted_by(&self, member: &Member) -> bool {
        self.kinds.iter().any(|kind| member.kinds.contains(kind.as_str()))
    }
}

impl ActivationSearch {
    pub(super) fn answer(&self, node: &Node) -> ActivationPage {
        let has_leaving_host = node.view.load().topology().leaving().iter().any(|it| self.scope.is_hosted_by(it));
        let selection = self.scope.selection();
        // A deletion reaches only one of the activations of a local grain.
        let is_wanted = |activation: ActivationId, grain: &ClusterIdentity| {
            self.before.is_none_or(|before| activation.get() < before)
                && selection.contains(grain)
                && !node.config.hosting.is_local(&grain.kind)
        };
        let mut found = node.parts().map(|parts| parts.directory.find_all(&is_wanted)).unwrap_or_default();
        found.sort_unstable_by_key(|(activation, _)| *activation);

        let mut page = ActivationPage { has_leaving_host, ..ActivationPage::default() };
        let mut bytes = 0;
        for (activation, grain) in found.into_iter().rev() {
            bytes += prost::Message::encoded_len(&*grain);
            page.grains.push((*grain).clone());
            if bytes >= MAX_PAGE_BYTES {
                page.next = Some(activation.get());
                break;
            }
        }
        page
    }
}
