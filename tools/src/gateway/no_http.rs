//! Takes the place of `http.rs` in a build without the feature `order`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::net::TcpListener;
use twostep_engine::__private::{BearerToken, Revocation};
use twostep_engine::{ClientFolder, SessionPool};

use super::positions::Positions;

pub enum Http {}

impl Http {
    pub fn start(
        _: TcpListener,
        _: Option<BearerToken>,
        _: Positions,
        _: Option<&tokio::runtime::Handle>,
    ) -> Result<Http> {
        bail!("--http: build twostep with `--features order`")
    }

    pub fn on_unreachable(&mut self) {
        match *self {}
    }

    pub fn on_refused(&self, _: Option<Revocation>) {
        match *self {}
    }

    pub fn on_connected(
        &mut self,
        _: &Arc<SessionPool>,
        _: &ClientFolder,
        _: (Option<Duration>, &[String]),
    ) -> Result<()> {
        match *self {}
    }

    pub async fn end(self) {
        match self {}
    }
}
