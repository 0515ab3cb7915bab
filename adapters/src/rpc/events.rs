//! The events of a block, and the queries that select them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tendermint_proto::v0_38::abci;

use super::chain::{FullBlock, tx_hash};
use super::render;
use super::request::RpcError;
use crate::abci::genesis::Genesis;

pub struct Event {
    pub data: Value,
    /// The values of each `type.key`.
    pub attributes: BTreeMap<String, Vec<String>>,
}

impl Event {
    fn new(kind: &str, value: &Value, own: Vec<(&str, String)>, events: &[abci::Event]) -> Event {
        let own = own.into_iter().chain([("tm.event", kind.to_owned())]);
        let mut attributes: BTreeMap<_, _> = own
            .map(|(name, value)| (name.to_owned(), vec![value]))
            .collect();
        for event in events {
            for one in &event.attributes {
                attributes
                    .entry(format!("{}.{}", event.r#type, one.key))
                    .or_default()
                    .push(one.value.clone());
            }
        }
        Event {
            data: json!({"type": format!("tendermint/event/{kind}"), "value": value}),
            attributes,
        }
    }

    /// NewBlock, NewBlockHeader, and a Tx for each transaction.
    pub fn all(full: &FullBlock, genesis: &Genesis) -> impl Iterator<Item = Event> {
        let FullBlock { block, response } = full;
        let mut whole = render::block(block, genesis);
        whole["result_finalize_block"] = render::finalized(response, "tx_results", "events");
        let header = json!({"header": whole["block"]["header"]});
        let first = [
            Event::new("NewBlock", &whole, Vec::new(), &response.events),
            Event::new("NewBlockHeader", &header, Vec::new(), &[]),
        ];
        let txs = block.txs.iter().zip(&response.tx_results).enumerate();
        first.into_iter().chain(txs.map(|(index, (tx, result))| {
            let height = block.header.height.to_string();
            let value = json!({"TxResult": {"height": height, "index": index, "tx": render::base64(tx), "result": render::result(result)}});
            let own = vec![("tx.hash", hex::encode_upper(tx_hash(tx))), ("tx.height", height)];
            Event::new("Tx", &value, own, &result.events)
        }))
    }
}

/// Attributes and the values that they must have.
pub struct Filter(Vec<(String, String)>);

impl Filter {
    pub fn parse(query: &str) -> Result<Filter, RpcError> {
        let condition = |text: &str| {
            let (name, value) = text.split_once('=')?;
            let (name, value) = (name.trim(), value.trim());
            let quoted = value
                .strip_prefix('\'')
                .and_then(|rest| rest.strip_suffix('\''));
            let value = quoted.or_else(|| value.parse::<u64>().is_ok().then_some(value))?;
            let is_plain = !name.contains([' ', '<', '>']) && !value.contains('\'');
            is_plain.then(|| (name.to_owned(), value.to_owned()))
        };
        let conditions = query.split(" AND ").map(condition).collect::<Option<_>>();
        conditions.map(Filter).ok_or_else(|| {
            RpcError::Params(
                "query: expected conditions such as tm.event = 'Tx', joined by AND".to_owned(),
            )
        })
    }

    pub fn selects(&self, event: &Event) -> bool {
        self.0.iter().all(|(name, value)| {
            event
                .attributes
                .get(name)
                .is_some_and(|values| values.contains(value))
        })
    }
}
