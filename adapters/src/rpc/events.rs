//! The events of a block, for subscribers.

use serde_json::{Value, json};

use super::chain::FullBlock;
use super::render;
use crate::abci::genesis::Genesis;
use crate::abci::index::{block_attributes, tx_attributes};
use crate::abci::query::Attributes;

pub struct Event {
    pub data: Value,
    pub attributes: Attributes,
}

impl Event {
    fn new(kind: &str, value: &Value, mut attributes: Attributes) -> Event {
        attributes.insert("tm.event".to_owned(), vec![kind.to_owned()]);
        Event {
            data: json!({"type": format!("tendermint/event/{kind}"), "value": value}),
            attributes,
        }
    }

    /// Those of the whole block, and a Tx for each transaction.
    pub fn all(full: &FullBlock, genesis: &Genesis) -> impl Iterator<Item = Event> {
        let FullBlock { block, response } = full;
        let (mut whole, height) = (
            render::block(block, genesis),
            block.header.height.to_string(),
        );
        whole["result_finalize_block"] = render::finalized(full, "tx_results", "events");
        let header = json!({"header": whole["block"]["header"]});
        let events = json!({"height": height, "events": response.events, "num_txs": block.txs.len().to_string()});
        let updates = block
            .header
            .updates
            .iter()
            .flat_map(|updates| &updates.validators);
        let updates: Vec<_> = updates.map(render::validator).collect();
        let updates = (!updates.is_empty()).then(|| json!({"validator_updates": updates}));
        let first = [
            Event::new("NewBlock", &whole, block_attributes(block, response)),
            Event::new("NewBlockHeader", &header, Attributes::new()),
            Event::new("NewBlockEvents", &events, block_attributes(block, response)),
        ];
        let txs = block.txs.iter().zip(&response.tx_results).enumerate();
        let txs = txs.map(move |(place, (tx, result))| {
            let value = json!({"TxResult": {"height": height, "index": place, "tx": render::base64(tx), "result": render::result(result)}});
            Event::new("Tx", &value, tx_attributes(block, response, place))
        });
        let updates =
            updates.map(|updates| Event::new("ValidatorSetUpdates", &updates, Attributes::new()));
        first.into_iter().chain(txs).chain(updates)
    }
}
