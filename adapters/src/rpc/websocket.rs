//! One WebSocket. It reads the next block only when its client has taken the last one, so a slow
//! client costs one block.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use axum::extract::ws::{Message, WebSocket};
use futures_util::future::{Either, select};
use serde_json::{Value, json};
use twostep_engine::__private::{revocation, until_revoked};

use super::chain::FullBlock;
use super::events::Event;
use super::methods::Server;
use super::request::{Request, RpcError, parse, response};
use crate::abci::query::{Filter, QUERY_BYTES_MAX};
use crate::budget::{Account, USED_UP};

/// As in CometBFT.
const SUBSCRIPTIONS_MAX: usize = 5;
/// The events of a block take about this many times its bytes.
const EVENT_COPIES: usize = 6;

struct Subscriber {
    socket: WebSocket,
    server: Arc<Server>,
    /// By query: the id of the request, and its filter.
    subscriptions: BTreeMap<String, (Value, Filter)>,
    /// The last block whose events it has.
    height: i64,
    /// The events of the block that it sends.
    account: Account,
}

pub async fn serve(socket: WebSocket, server: Arc<Server>, account: Account) {
    let subscriber = Subscriber {
        socket,
        server,
        subscriptions: BTreeMap::new(),
        height: 0,
        account,
    };
    if let Err(error) = subscriber.run().await {
        tracing::debug!("a WebSocket ended: {error}");
    }
}

impl Subscriber {
    async fn run(mut self) -> Result<(), axum::Error> {
        loop {
            let (chain, height, is_subscribed) = (
                &self.server.chain,
                self.height,
                !self.subscriptions.is_empty(),
            );
            let block = async move {
                if !is_subscribed {
                    return std::future::pending().await;
                }
                let revoked = pin!(until_revoked(chain.sessions.client()));
                select(pin!(chain.wait_above(height)), revoked).await;
            };
            let received = match select(pin!(self.socket.recv()), Box::pin(block)).await {
                Either::Left((None, _)) => return Ok(()),
                Either::Left((message, _)) => message,
                Either::Right(_) => None,
            };
            if let Some(message) = received {
                Box::pin(self.on_message(message?)).await?;
            }
            Box::pin(self.send_events()).await?;
        }
    }

    async fn on_message(&mut self, message: Message) -> Result<(), axum::Error> {
        if !matches!(message, Message::Text(_) | Message::Binary(_)) {
            return Ok(());
        }
        match parse(&message.into_data()).map(Request::from) {
            Ok(request) => {
                let outcome = self.call(&request).await;
                send(&mut self.socket, &request.id, outcome).await
            }
            Err(error) => send(&mut self.socket, &Value::Null, Err(error)).await,
        }
    }

    async fn call(&mut self, request: &Request) -> Result<Value, RpcError> {
        let query = || request.params.get::<String>(0, "query");
        match &*request.method {
            "subscribe"
                if self.subscriptions.len() == SUBSCRIPTIONS_MAX
                    || query()?.len() > QUERY_BYTES_MAX =>
            {
                return Err(RpcError::internal(format!(
                    "a connection has at most {SUBSCRIPTIONS_MAX} queries of {QUERY_BYTES_MAX} bytes"
                )));
            }
            "subscribe" => {
                let filter = Filter::parse(&query()?).map_err(RpcError::Params)?;
                if self.subscriptions.is_empty() {
                    self.height = self.server.chain.tip(false).await?.0;
                }
                self.subscriptions
                    .insert(query()?, (request.id.clone(), filter));
            }
            "unsubscribe" => drop(
                self.subscriptions
                    .remove(&query()?)
                    .ok_or_else(|| RpcError::internal("subscription not found"))?,
            ),
            "unsubscribe_all" => self.subscriptions.clear(),
            method => return self.server.call(method, &request.params).await,
        }
        Ok(json!({}))
    }

    /// Subscriptions outlast a cluster that does not answer. They end with an error before they would skip a block.
    async fn send_events(&mut self) -> Result<(), axum::Error> {
        if self.subscriptions.is_empty() {
            return Ok(());
        }
        let server = Arc::clone(&self.server);
        let chain = &server.chain;
        if let Some(revocation) = revocation(chain.sessions.client()) {
            return self.cancel(&revocation.to_string()).await;
        }
        let known = *chain.height.borrow();
        for height in self.height + 1..=known {
            let full = match chain.block(height).await {
                Ok(full) if self.account.hold(EVENT_COPIES * bytes_of(&full)) => full,
                failed => {
                    let why = failed.map_or(format!("cannot read block {height}"), |_| {
                        USED_UP.to_owned()
                    });
                    return self.cancel(&why).await;
                }
            };
            for event in Event::all(&full, &self.server.genesis) {
                for (query, (id, filter)) in &self.subscriptions {
                    if filter.selects(&event.attributes) {
                        send(&mut self.socket, id, Ok(json!({"query": query, "data": event.data, "events": event.attributes}))).await?;
                    }
                }
            }
            self.height = height;
            self.account.shrink_to(0);
        }
        Ok(())
    }

    async fn cancel(&mut self, why: &str) -> Result<(), axum::Error> {
        let why = format!("subscription was canceled (reason: {why})");
        for (id, _) in std::mem::take(&mut self.subscriptions).into_values() {
            send(&mut self.socket, &id, Err(RpcError::internal(&why))).await?;
        }
        Ok(())
    }
}

fn bytes_of(full: &FullBlock) -> usize {
    let txs: usize = full.block.txs.iter().map(prost::bytes::Bytes::len).sum();
    txs + prost::Message::encoded_len(&full.response)
}

async fn send(
    socket: &mut WebSocket,
    id: &Value,
    outcome: Result<Value, RpcError>,
) -> Result<(), axum::Error> {
    // Only the text may wait for the reader, because the socket charges the budget for that alone.
    let text = response(id, outcome).to_string();
    socket.send(Message::text(text)).await
}
