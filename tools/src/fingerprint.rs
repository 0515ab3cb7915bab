//! One digest of all that the members of a cluster must compare. The cluster's id leaves some of it out.

use twostep_crypto::{ClusterId, Context, digest_unscoped};
use twostep_engine::node::ClusterFile;
use twostep_net::Transport;

/// `first` is the file with which the cluster began. All releases must compute the same.
pub fn fingerprint(first: &ClusterFile) -> ClusterId {
    let switches = [
        first.carrier.transport == Transport::Udp,
        first.carrier.encryption,
        first.tentative,
        first.read_lease,
        first.misbehaviour,
    ];
    let mut text = format!(
        "fingerprint\n{}\n{}\n",
        first.configuration.cluster(),
        first.carrier.mtu
    );
    text.extend(switches.map(|is_on| if is_on { '1' } else { '0' }));
    let backup = first.backup.iter().map(ToString::to_string);
    for line in first
        .addresses
        .iter()
        .map(ToString::to_string)
        .chain(backup)
    {
        text = text + "\n" + &line;
    }
    ClusterId(digest_unscoped(Context::Configuration, text.as_bytes()).0)
}
