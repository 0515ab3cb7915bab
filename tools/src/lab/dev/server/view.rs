//! What the page shows of the order. The server asks the cluster only while the page is open.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::{join, join_all};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use twostep_engine::__private::consumers::consumer_json;
use twostep_engine::__private::members;
use twostep_engine::__private::producers::Names;
use twostep_engine::__private::streams::{Entry, Excerpt};
use twostep_engine::{Client, Decree, SessionPool, StreamStart};

use super::directory::Directory;
use crate::connection::Connection;

const OPERATIONS_MAX: usize = 50;
const TEXT_BYTES_MAX: usize = 400;
/// Each client has a thread and connections of its own.
const CLIENTS_MAX: usize = 16;
/// The decrees of each step backwards. A busy order fills the page within the first steps.
const SEARCH_STEPS: [u64; 7] = [1, 4, 16, 64, 256, 1024, 4096];
const TIMEOUT: Duration = Duration::from_secs(4);

pub struct Viewer {
    runtime: Runtime,
    /// By the ids of their clients. Only its own client can list a producer.
    pools: Vec<(String, SessionPool)>,
    /// The directory of each client id.
    names: BTreeMap<String, String>,
    tail: Mutex<Tail>,
}

/// The last operations up to the decree `end`, newest first and without a gap.
#[derive(Default)]
struct Tail {
    end: u64,
    operations: Vec<Operation>,
}

#[derive(Serialize)]
struct Operation {
    decree: u64,
    cursor: String,
    time_ms: u64,
    client: String,
    producer: Option<(String, u64)>,
    text: String,
    bytes: usize,
}

impl Viewer {
    /// Leaves out the clients that cannot connect, because admins may have revoked them.
    pub fn connect(directory: &Directory) -> Result<Viewer> {
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let mut pools = Vec::new();
        let mut names = BTreeMap::new();
        let clients = [directory.members("admin")?, directory.members("client")?];
        for (_, path) in clients.into_iter().flatten().take(CLIENTS_MAX) {
            let name = path.file_name().unwrap_or_default().display().to_string();
            match runtime.block_on(connect(&Connection::of(path, TIMEOUT))) {
                Ok((id, pool)) => {
                    names.insert(id.clone(), name);
                    pools.push((id, pool));
                }
                Err(why) => print_notice!("twostep: the page omits {name}: {why:#}"),
            }
        }
        Ok(Viewer {
            runtime,
            pools,
            names,
            tail: Mutex::default(),
        })
    }

    /// The member and label of each client id that has them.
    async fn owners(&self) -> Result<BTreeMap<String, String>> {
        let (_, pool) = self.pools.first().context("no client could connect")?;
        let names = members::Names::read(pool).await?;
        Ok(names
            .named()
            .map(|(client, it)| (client.to_string(), it.to_string()))
            .collect())
    }

    /// Blocks for at most [`TIMEOUT`].
    pub fn look(&self) -> Value {
        let mut tail = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        let read = async { anyhow::Ok((self.read_order(&mut tail).await?, self.owners().await?)) };
        let order = async { timeout(TIMEOUT, read).await };
        let producers = join_all(self.pools.iter().map(|(id, pool)| producers(id, pool)));
        match self.runtime.block_on(join(order, producers)) {
            (Ok(Ok((consumers, owners))), producers) => json!({
                "owners": owners,
                "clients": self.names,
                "operations": tail.operations,
                "producers": producers.concat(),
                "consumers": consumers,
            }),
            (Ok(Err(why)), _) => json!({"error": format!("{why:#}")}),
            (Err(_), _) => json!({"error": "the cluster does not answer"}),
        }
    }

    /// Updates `tail`, and returns the consumers.
    async fn read_order(&self, tail: &mut Tail) -> Result<Vec<Value>> {
        let (_, pool) = self.pools.first().context("no client could connect")?;
        tail.update(pool).await?;
        Ok(pool.consumers().await?.iter().map(consumer_json).collect())
    }
}

impl Tail {
    async fn update(&mut self, pool: &SessionPool) -> Result<()> {
        let ends = pool.order_ends().await?;
        let expired = ends.oldest().decree.0;
        let known = self.end.max(expired);
        let mut unread = ends.newest().decree.0;
        let mut found = Vec::new();
        for step in SEARCH_STEPS {
            if unread <= known || found.len() >= OPERATIONS_MAX {
                break;
            }
            let before = unread.saturating_sub(step).max(known);
            found.extend(last_operations(pool.client(), before + 1..=unread).await?);
            unread = before;
        }
        if unread <= known {
            found.extend(self.operations.drain(..).filter(|one| one.decree > expired));
        }
        found.truncate(OPERATIONS_MAX);
        self.operations = found;
        self.end = ends.newest().decree.0;
        Ok(())
    }
}

async fn connect(connection: &Connection) -> Result<(String, SessionPool)> {
    let folder = connection.folder()?;
    let client = Client::connect(connection.options(&folder)?).await?;
    let id = folder.identity.public().client_id().to_string();
    Ok((id, SessionPool::new(client, TIMEOUT)))
}

/// Empty if this client gets no answer, for example after its revocation.
async fn producers(client: &str, pool: &SessionPool) -> Vec<Value> {
    let Ok(Ok(states)) = timeout(TIMEOUT, Names::of(pool).list()).await else {
        return Vec::new();
    };
    states
        .into_iter()
        .map(|one| json!({"client": client, "name": one.name, "next": one.next}))
        .collect()
}

/// Newest first.
async fn last_operations(
    client: &Client,
    decrees: RangeInclusive<u64>,
) -> Result<VecDeque<Operation>> {
    let start = StreamStart::At(Decree(*decrees.start()));
    let mut follower = client.follow(start).await?;
    let mut last = VecDeque::new();
    while twostep_engine::__private::order::passed(&follower).0 < *decrees.end() {
        let excerpt = Excerpt::read(&mut follower).await?;
        let wanted = || {
            excerpt
                .entries()
                .filter(|one| decrees.contains(&one.decree.0))
        };
        for entry in wanted().skip(wanted().count().saturating_sub(OPERATIONS_MAX)) {
            last.push_front(Operation::of(client, entry));
        }
        last.truncate(OPERATIONS_MAX);
    }
    Ok(last)
}

impl Operation {
    fn of(client: &Client, entry: Entry<'_>) -> Operation {
        Operation {
            decree: entry.decree.0,
            cursor: client.cursor(entry.decree, entry.index).to_string(),
            time_ms: entry.time.0 / 1_000_000,
            client: entry.client.to_string(),
            producer: entry
                .producer
                .map(|(name, sequence)| (name.to_owned(), sequence)),
            text: preview(entry.operation),
            bytes: entry.operation.len(),
        }
    }
}

/// The beginning of an operation. Control characters and bytes that are not UTF-8 are escaped.
fn preview(operation: &[u8]) -> String {
    let pieces = operation.utf8_chunks().flat_map(|chunk| {
        let valid = chunk.valid().chars().map(|one| match one.is_control() {
            true => one.to_string().as_bytes().escape_ascii().to_string(),
            false => one.to_string(),
        });
        valid.chain([chunk.invalid().escape_ascii().to_string()])
    });
    let mut text = String::new();
    for piece in pieces {
        if text.len() + piece.len() > TEXT_BYTES_MAX {
            return text + "…";
        }
        text.push_str(&piece);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_is_short_text() {
        assert_eq!(preview("{\"tea\":\"茶\"}".as_bytes()), "{\"tea\":\"茶\"}");
        assert_eq!(preview(b"a\n\0\xffb"), r"a\n\x00\xffb");
        assert_eq!(preview("茶".repeat(200).as_bytes()), "茶".repeat(133) + "…");
    }
}
