//! What a client is made from: its cluster, its identity and keys, and what it may choose.

use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::{Identity, MacKey, WeakKey, authenticator_key};

use crate::configuration::Configuration;
use crate::types::NodeId;

/// The options of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientTuning {
    /// The shortest time before the first retry. If answers take longer, the client waits for their
    /// usual time and four times its deviation. Each further retry waits twice as long.
    pub retry: Duration,
    /// The longest time between two retries.
    pub retry_max: Duration,
    /// The time after which a call ends as unknown.
    pub deadline: Duration,
    /// Sign every bundle instead of tagging it. Clusters with `signed` admission need it and switch
    /// it on.
    pub signed: bool,
    /// The nodes trust this client not to lie (`trusted_clients` in the cluster file). In mode `lean` its
    /// tags then save them the check of its signatures.
    pub trusted: bool,
    /// The cluster file has `read_lease`: the leader answers reads of the newest state alone.
    pub read_lease: bool,
    /// The most sessions at a time.
    pub sessions_max: u32,
    /// The most unresolved calls of one session, 1 to 64. The memory of a session grows with it.
    pub window: usize,
}

impl Default for ClientTuning {
    fn default() -> ClientTuning {
        ClientTuning {
            retry: Duration::from_millis(200),
            retry_max: Duration::from_secs(2),
            deadline: Duration::from_secs(30),
            signed: false,
            trusted: false,
            read_lease: false,
            sessions_max: 4096,
            window: 64,
        }
    }
}

/// The keys for the tags of a client's bundles: one for each voting node, in ascending order. Each
/// takes 40 µs to derive, so clients share them.
#[derive(Clone, Debug)]
pub struct AuthenticatorKeys(pub(super) Arc<[MacKey]>);

impl AuthenticatorKeys {
    /// For a client that signs all its bundles.
    pub(crate) fn none() -> AuthenticatorKeys {
        AuthenticatorKeys(Arc::new([]))
    }

    /// Derives the keys of one client in one cluster. Fails if a node has an unusable key or is the
    /// client itself.
    pub fn derive(
        configuration: &Configuration,
        identity: &Identity,
    ) -> Result<AuthenticatorKeys, WeakKey> {
        let scope = configuration.scope();
        let client = identity.public().client_id();
        let key = |node: &NodeId| {
            let member = configuration
                .member(*node)
                .expect("voting nodes are members");
            authenticator_key(&scope, identity, &member.public, client, *node)
        };
        configuration
            .voting()
            .iter()
            .map(key)
            .collect::<Result<_, _>>()
            .map(AuthenticatorKeys)
    }
}

/// The parts of a [`ClientCore`](super::ClientCore). Cloning is cheap.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct ClientSetup {
    pub configuration: Arc<Configuration>,
    pub identity: Arc<Identity>,
    pub keys: AuthenticatorKeys,
    pub tuning: ClientTuning,
    /// Chooses the nonces of its Opens and the numbers of its reads. It must be random and new at
    /// every start of the client: a repeated nonce gets the old session.
    pub seed: u64,
}

impl ClientSetup {
    /// Derives the keys for the tags, and uses the default options.
    pub fn new(
        configuration: Arc<Configuration>,
        identity: Arc<Identity>,
        seed: u64,
    ) -> Result<ClientSetup, WeakKey> {
        let keys = AuthenticatorKeys::derive(&configuration, &identity)?;
        Ok(ClientSetup {
            configuration,
            identity,
            keys,
            tuning: ClientTuning::default(),
            seed,
        })
    }
}
