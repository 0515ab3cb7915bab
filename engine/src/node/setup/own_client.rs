//! A node as a client of its own cluster.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use twostep_crypto::Identity;

use super::cluster::ClusterFile;
use super::config::NodeConfig;
use super::epochs::Epochs;
use crate::client::{AuthenticatorKeys, ClientOptions, ClientSetup, ClientTuning};
use crate::configuration::Configuration;
use crate::types::NodeId;

/// Such a client does not follow the cluster: connect a new one in each epoch.
#[derive(Debug)]
pub struct OwnClient {
    folder: PathBuf,
    first: ClusterFile,
    listen: Option<SocketAddr>,
}

impl OwnClient {
    pub fn of(config: &NodeConfig) -> OwnClient {
        OwnClient {
            folder: config.folder.clone(),
            first: config.first_epoch().clone(),
            listen: config.options.listen,
        }
    }

    /// None until the node's folder has this epoch.
    pub fn options(
        &self,
        epoch: &Configuration,
        (me, identity): (NodeId, Arc<Identity>),
    ) -> Option<ClientOptions> {
        let (_, mut clusters) = Epochs::load(&self.folder, self.first.clone()).ok()?;
        let cluster = clusters.pop_if(|one| one.configuration.epoch() == epoch.epoch())?;
        let mut nodes = cluster.nodes();
        // The public address may be that of a proxy, or may not lead back to this machine.
        if let Some((listen, own)) = self.listen.zip(nodes.iter_mut().find(|one| one.0 == me)) {
            own.1 = SocketAddr::new(local(listen.ip()), listen.port()).into();
        }
        let setup = ClientSetup {
            configuration: Arc::clone(&cluster.configuration),
            identity,
            keys: AuthenticatorKeys::none(),
            tuning: ClientTuning {
                signed: true,
                ..ClientTuning::default()
            },
            seed: 0,
        };
        let mut options = ClientOptions::new(setup, nodes);
        options.tuning.carrier = cluster.carrier;
        Some(options)
    }
}

/// Both wildcards serve IPv4, and a machine may lack `::1`.
fn local(ip: IpAddr) -> IpAddr {
    if ip.is_unspecified() {
        Ipv4Addr::LOCALHOST.into()
    } else {
        ip
    }
}
