//! How commands reach a cluster as one of its clients.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use twostep_engine::__private::{MachineKind, ask_machine, revocation, told_hindrance};
use twostep_engine::Freshness;
use twostep_engine::client::{Client, ClientOptions, Session, SessionPool};
use twostep_engine::configuration::Configuration;
use twostep_engine::node::ClientFolder;
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::store::recipes::Store;
use twostep_net::DriverChoice;

use crate::arguments::duration;
use crate::exit::{Status, after_revocation};

/// How long a command waits for the learners to say what they run.
const MACHINE_WITHIN: Duration = Duration::from_secs(2);

#[derive(Args, Clone)]
pub struct Connection {
    /// The client directory, such as client-0 or admin-0. `twostep testnet` creates it, and
    /// `twostep dev` prints its path
    #[arg(long, value_name = "DIR", global = true, env = "TWOSTEP_CLUSTER")]
    cluster: Option<PathBuf>,
    /// How long to wait for f+1 matching replies. Raise it for a distant cluster, or to outlast a
    /// slow leader change
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s", global = true)]
    pub timeout: Duration,
    /// Network driver: `mio`, `uring` or `auto`. `uring` falls back to `mio` if io_uring is
    /// unavailable
    #[arg(long, value_name = "NAME", default_value_t, global = true)]
    driver: DriverChoice,
    #[arg(skip)]
    pub connects_within: Option<Duration>,
}

impl Connection {
    pub fn of(folder: PathBuf, timeout: Duration) -> Connection {
        Connection {
            cluster: Some(folder),
            timeout,
            driver: DriverChoice::default(),
            connects_within: None,
        }
    }

    pub fn folder(&self) -> Result<ClientFolder> {
        let Some(folder) = &self.cluster else {
            bail!(
                "--cluster is missing: a client directory, such as DIR/client-0 in the directory \
                 that `twostep testnet` wrote. TWOSTEP_CLUSTER may name it, too"
            );
        };
        Ok(ClientFolder::load(folder)?)
    }

    pub fn options(&self, folder: &ClientFolder) -> Result<ClientOptions> {
        if let Some(node) = folder.cluster.configuration.find(&folder.identity.public())
            && folder.options().is_err()
        {
            bail!(
                "--cluster: this is the directory of node {node}; name a client directory, such as \
                 client-0"
            );
        }
        let mut options = folder.options()?;
        options.setup.tuning.deadline = self.timeout;
        options.connect_timeout = self
            .timeout
            .min(self.connects_within.unwrap_or(Duration::MAX));
        options.tuning.driver = self.driver;
        Ok(options)
    }

    /// Opens a session and lets `work` use it.
    pub fn with_session<T>(
        &self,
        work: impl AsyncFnOnce(&Client, &Session) -> Result<T>,
    ) -> Result<T> {
        self.with_client(async |client| {
            let session = client.session().await?;
            work(client, &session).await
        })
    }

    /// Connects, and lets `work` use the client. The folder remembers how the nodes have changed, so it leads to the
    /// present ones next time.
    pub fn with_client<T>(&self, work: impl AsyncFnOnce(&Client) -> Result<T>) -> Result<T> {
        self.connect(async |store, _| work(store.0.client()).await)
    }

    /// The same for calls that need no session of their own.
    pub fn with_pool<T>(&self, work: impl AsyncFnOnce(&SessionPool) -> Result<T>) -> Result<T> {
        self.connect(async |store, _| work(&store.0).await)
    }

    /// The same for the key-value store. It orders nothing in a cluster that runs none.
    pub fn with_store<T>(&self, work: impl AsyncFnOnce(&Store) -> Result<T>) -> Result<T> {
        self.connect(async |store, folder| {
            let client = store.0.client();
            check_store(client, machine(client, folder)).await?;
            work(store).await
        })
    }

    fn connect<T>(&self, work: impl AsyncFnOnce(&Store, &ClientFolder) -> Result<T>) -> Result<T> {
        let mut folder = self.folder()?;
        let options = self.options(&folder)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .context("no runtime for the client")?;
        runtime.block_on(async {
            let store = Store::new(Client::connect(options).await?, self.timeout);
            let done = work(&store, &folder).await;
            if let Err(error) = folder.follow(&store.0.client().cluster().births) {
                print_notice!("twostep: cannot save the current nodes: {error}");
            }
            let status = done.as_ref().err().and_then(Status::of);
            if let Some(Status::Busy | Status::Unknown) = status
                && let Some(hindrance) = told_hindrance(store.0.client())
            {
                print_notice!(
                    "twostep: the cluster cannot append: {}",
                    hindrance.in_words()
                );
            }
            done.map_err(|error| match revocation(store.0.client()) {
                Some(revocation) => after_revocation(&error, revocation),
                None => error,
            })
        })
    }

    /// Brings the folder to the present epoch, in which other nodes and admins may count.
    pub fn follow(&self) -> Result<()> {
        self.with_session(async |_, _| Ok(()))
    }

    pub fn configuration(&self) -> Result<Configuration> {
        Ok((*self.folder()?.cluster.configuration).clone())
    }
}

/// What the learners of this client's cluster run. None if they do not tell.
pub fn machine(client: &Client, folder: &ClientFolder) -> Option<MachineKind> {
    ask_machine(
        &client.cluster(),
        folder.cluster.carrier.transport,
        MACHINE_WITHIN,
    )
}

/// Fails if the cluster, which runs `machine`, has no key-value store.
pub async fn check_store(client: &Client, machine: Option<MachineKind>) -> Result<()> {
    match machine {
        None | Some(MachineKind::KeyValue) => Ok(()),
        Some(MachineKind::Embedded) if may_wrap_store(client).await => Ok(()),
        Some(kind) => {
            bail!(
                "this needs the key-value store, but the cluster runs {kind}; nothing was ordered"
            )
        }
    }
}

/// An `Application` answers all that it cannot read with the store's bytes for "done". No store answers a read so.
async fn may_wrap_store(client: &Client) -> bool {
    let mut question = Vec::new();
    Operation::Get { key: b"twostep" }.encode(&mut question);
    let answer = client.try_read(question, Freshness::Stale).await;
    let is_done = |reply: &[u8]| matches!(KeyValueReply::decode(reply), Ok(KeyValueReply::Done));
    !matches!(answer, Ok(Some(answer)) if is_done(&answer.reply))
}
