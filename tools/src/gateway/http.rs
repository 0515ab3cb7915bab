//! The HTTP port of `twostep gateway`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use twostep_adapters::__private::{HttpService, PositionEvents};
use twostep_engine::__private::{BearerToken, Revocation};
use twostep_engine::{ClientFolder, SessionPool};

use super::positions::Positions;

pub struct Http {
    service: Arc<HttpService>,
    address: SocketAddr,
    server: JoinHandle<()>,
    is_announced: bool,
}

impl Http {
    pub fn start(
        listener: TcpListener,
        token: Option<BearerToken>,
        positions: Positions,
        connections: Option<&Handle>,
    ) -> Result<Http> {
        let positions = match positions {
            Positions::Json => PositionEvents::Json,
            Positions::Empty => PositionEvents::Empty,
            Positions::Off => PositionEvents::Off,
        };
        let tokens = token.map(BearerToken::follow).transpose()?;
        let (service, address) = (HttpService::new(tokens), listener.local_addr()?);
        Ok(Http {
            server: Arc::clone(&service).spawn(listener, positions, connections)?,
            service,
            address,
            is_announced: false,
        })
    }

    #[cfg(feature = "kafka")]
    pub fn service(&self) -> &HttpService {
        &self.service
    }

    pub fn on_unreachable(&mut self) {
        self.service.on_unreachable();
        self.announce();
    }

    /// Requests get an answer, but scripts that wait for `READY` keep waiting.
    pub fn on_refused(&self, revocation: Option<Revocation>) {
        self.service.on_refused(revocation);
    }

    #[cfg_attr(
        not(feature = "abci"),
        expect(unused_variables, reason = "only the RPC needs them")
    )]
    pub fn on_connected(
        &mut self,
        sessions: &Arc<SessionPool>,
        folder: &ClientFolder,
        (empty_blocks, cors_origins): (Option<Duration>, &[String]),
    ) -> Result<()> {
        #[cfg(not(feature = "abci"))]
        let rpc = Default::default();
        #[cfg(feature = "abci")]
        let rpc = {
            let first =
                twostep_engine::node::ClusterFile::load(&folder.cluster.path)?.configuration;
            let mut options = twostep_adapters::rpc::RpcOptions::default();
            (options.empty_blocks, options.cors_origins) = (empty_blocks, cors_origins.to_vec());
            tokio::spawn(twostep_adapters::__private::watch_chain(
                Arc::clone(sessions),
                Arc::clone(&self.service),
            ));
            twostep_adapters::rpc::routes(Arc::clone(sessions), &first, self.address, &options)
        };
        self.service.on_connected(Arc::clone(sessions), rpc);
        self.announce();
        Ok(())
    }

    fn announce(&mut self) {
        if !std::mem::replace(&mut self.is_announced, true) {
            print_line!("READY for HTTP clients at {}", self.address);
        }
    }

    /// Waits for the answers to all requests that it has taken.
    pub async fn end(self) {
        self.service.end();
        let _ = self.server.await;
    }
}
