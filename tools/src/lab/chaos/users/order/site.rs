//! What producers and consumers share: their client, its gateways, and the record of their calls.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use twostep_engine::ClientFolder;
use twostep_sim::__private::judge::{Call, Moment, NameCall, Place};
use twostep_sim::random::Random;

use super::report::OrderReport;
use crate::lab::chaos::users::shared::{Shared, locked};

pub const GATEWAYS: usize = 2;
/// Each operation of the producers begins with it. The store takes it for malformed, and changes nothing.
pub const MARK: &str = "chaos-";

pub struct Site {
    pub shared: Arc<Shared>,
    /// The directory of a client that nobody else uses. Logs and the files of the examples go there, too.
    pub folder: PathBuf,
    /// That client, as streams name it.
    pub client: String,
    /// None while a gateway is down.
    pub gateways: Mutex<[Option<SocketAddr>; GATEWAYS]>,
    pub calls: Mutex<Vec<Call>>,
    pub name_calls: Mutex<Vec<NameCall>>,
    pub report: Mutex<OrderReport>,
    /// Stops the gateways and the proxy, which outlast the users for the final reads.
    pub is_closed: AtomicBool,
    names: AtomicU64,
}

impl Site {
    pub fn new(shared: Arc<Shared>, folder: PathBuf) -> Result<Site> {
        Ok(Site {
            shared,
            client: ClientFolder::load(&folder)?
                .identity
                .public()
                .client_id()
                .to_string(),
            folder,
            gateways: Mutex::default(),
            calls: Mutex::default(),
            name_calls: Mutex::default(),
            report: Mutex::default(),
            is_closed: AtomicBool::new(false),
            names: AtomicU64::new(0),
        })
    }

    pub fn now(&self) -> Moment {
        Moment(self.shared.now_ns().unsigned_abs())
    }

    /// One of the gateways that run.
    pub fn any_gateway(&self, random: &mut Random) -> Option<SocketAddr> {
        let running = Vec::from_iter(locked(&self.gateways).iter().flatten().copied());
        (!running.is_empty()).then(|| *random.pick(&running))
    }

    /// Bytes for an operation or a key that differ from all earlier ones.
    pub fn unique_bytes(&self) -> Vec<u8> {
        format!("{MARK}{}", self.names.fetch_add(1, SeqCst)).into_bytes()
    }

    /// A call that begins now, with new operations and no key.
    pub fn new_call(&self, operations: usize) -> Call {
        Call {
            client: self.client.clone(),
            operations: (0..operations).map(|_| self.unique_bytes()).collect(),
            began: self.now(),
            ..Call::default()
        }
    }

    /// Records a call that ends now.
    pub fn record(&self, way: &str, mut call: Call) {
        call.ended = Some(self.now());
        locked(&self.report).count_call(way, &call);
        let mut calls = locked(&self.calls);
        call.name = format!("call {} ({way})", calls.len());
        calls.push(call);
    }
}

/// Reads a cursor as the manual describes it: `CLUSTER-DECREE.INDEX`.
pub fn place_of(cursor: &str) -> Result<Place> {
    let parse = || {
        let (decree, index) = cursor.split_once('-')?.1.split_once('.')?;
        Some(Place {
            decree: decree.parse().ok()?,
            index: index.parse().ok()?,
        })
    };
    parse().with_context(|| format!("{cursor:?} is not a cursor"))
}
