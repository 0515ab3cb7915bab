//! Reads the answer to FinalizeBlock without a copy of its events, which are most of it.

use prost::Message;
use prost::bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tendermint_proto::v0_38::abci::{ExecTxResult, ResponseFinalizeBlock, ValidatorUpdate};
use tendermint_proto::v0_38::types::ConsensusParams;

/// The numbers of fields in ABCI's messages.
const FINALIZE_BLOCK: u32 = 21;
const BLOCK_EVENTS: u32 = 1;
const TX_RESULTS: u32 = 2;
const TX_EVENTS: u32 = 7;
/// Log, info and codespace.
const TX_TEXTS: [u32; 3] = [3, 4, 8];

/// A `ResponseFinalizeBlock`.
pub struct Finalized {
    /// Without logs and events.
    pub results: ResponseFinalizeBlock,
    pub whole: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Results {
    #[prost(message, repeated, tag = "2")]
    txs: Vec<TxResult>,
    #[prost(message, repeated, tag = "3")]
    validator_updates: Vec<ValidatorUpdate>,
    #[prost(message, optional, tag = "4")]
    params: Option<ConsensusParams>,
    #[prost(bytes = "bytes", tag = "5")]
    app_hash: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct TxResult {
    #[prost(uint32, tag = "1")]
    code: u32,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
    #[prost(int64, tag = "5")]
    gas_wanted: i64,
    #[prost(int64, tag = "6")]
    gas_used: i64,
}

impl Finalized {
    /// None if this encoded `Response` is another one.
    pub fn of(response: &Bytes) -> Option<Finalized> {
        let whole = response.slice_ref(fields(response, FINALIZE_BLOCK).next()?);
        let (found, whole) = (Results::decode(whole.clone()).ok()?, as_text(whole));
        let result = |one: TxResult| ExecTxResult {
            code: one.code,
            data: one.data,
            gas_wanted: one.gas_wanted,
            gas_used: one.gas_used,
            ..ExecTxResult::default()
        };
        let results = ResponseFinalizeBlock {
            events: Vec::new(),
            tx_results: found.txs.into_iter().map(result).collect(),
            validator_updates: found.validator_updates,
            consensus_param_updates: found.params,
            app_hash: found.app_hash,
        };
        Some(Finalized { results, whole })
    }

    /// Applications may take their updates from a map, because CometBFT sorts them.
    pub fn sort_updates(&mut self) {
        let updates = &mut self.results.validator_updates;
        let key = |one: &ValidatorUpdate| one.pub_key.as_ref().map(Message::encode_to_vec);
        updates.sort_by_cached_key(key);
        if updates.len() > 1
            && let Ok(mut whole) = ResponseFinalizeBlock::decode(self.whole.clone())
        {
            whole.validator_updates.clone_from(updates);
            self.whole = whole.encode_to_vec().into();
        }
    }
}

/// Puts `?` for each byte of a text that is no UTF-8. Go lets an application copy any bytes into a text.
fn as_text(whole: Bytes) -> Bytes {
    let results = || fields(&whole, TX_RESULTS);
    let events = results().flat_map(|result| fields(result, TX_EVENTS));
    let events = events.chain(fields(&whole, BLOCK_EVENTS));
    let of_events = events.flat_map(|event| {
        let pairs = fields(event, 2).flat_map(|one| fields(one, 1).chain(fields(one, 2)));
        fields(event, 1).chain(pairs)
    });
    let logs =
        results().flat_map(|result| TX_TEXTS.into_iter().flat_map(|tag| fields(result, tag)));
    let mut mended = None;
    for text in of_events.chain(logs).filter(|text| !text.is_ascii()) {
        for wrong in text.utf8_chunks().map(|chunk| chunk.invalid()) {
            if !wrong.is_empty() {
                let first = wrong.as_ptr().addr() - whole.as_ptr().addr();
                mended.get_or_insert_with(|| whole.to_vec())[first..first + wrong.len()].fill(b'?');
            }
        }
    }
    mended.map_or(whole, Bytes::from)
}

/// An attribute of an event: whether that belongs to the block, its type, the key and the value.
pub type Attribute<'a> = (bool, [&'a [u8]; 3]);

pub fn attributes(whole: &[u8]) -> impl Iterator<Item = Attribute<'_>> {
    let of_txs = fields(whole, TX_RESULTS).flat_map(|result| fields(result, TX_EVENTS));
    let of_block = fields(whole, BLOCK_EVENTS).map(|event| (true, event));
    let events = of_block.chain(of_txs.map(|event| (false, event)));
    events.flat_map(|(is_of_block, event)| {
        let text = |message, tag| fields(message, tag).next().unwrap_or_default();
        let kind = text(event, 1);
        fields(event, 2).map(move |one| (is_of_block, [kind, text(one, 1), text(one, 2)]))
    })
}

/// The bytes of each field with this number, up to the first malformed one.
fn fields(mut message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (tag, kind) = decode_key(&mut message).ok()?;
            if (tag, kind) == (wanted, WireType::LengthDelimited) {
                let length = decode_varint(&mut message).ok()?;
                return message.split_off(..usize::try_from(length).ok()?);
            }
            skip_field(kind, tag, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use tendermint_proto::v0_38::abci::{Event, EventAttribute, Response, response};

    use super::*;

    #[test]
    fn results_and_attributes_are_those_of_the_whole_response() {
        let event = |key: &str, value: &str| Event {
            r#type: "kind".to_owned(),
            attributes: vec![EventAttribute {
                key: key.to_owned(),
                value: value.to_owned(),
                index: true,
            }],
        };
        let lean = ExecTxResult {
            code: 1,
            data: "data".into(),
            gas_wanted: 2,
            gas_used: 3,
            ..ExecTxResult::default()
        };
        let whole = ResponseFinalizeBlock {
            events: vec![event("block", "")],
            tx_results: vec![ExecTxResult {
                log: "log".to_owned(),
                events: vec![event("a", "1"), event("b", "2")],
                ..lean.clone()
            }],
            validator_updates: vec![ValidatorUpdate::default()],
            consensus_param_updates: Some(ConsensusParams::default()),
            app_hash: "hash".into(),
        };
        let value = Some(response::Value::FinalizeBlock(whole.clone()));
        let read = Finalized::of(&Response { value }.encode_to_vec().into()).unwrap();
        assert_eq!(read.whole, whole.encode_to_vec());
        let expected = ResponseFinalizeBlock {
            events: Vec::new(),
            tx_results: vec![lean],
            ..whole
        };
        assert_eq!(read.results, expected);
        let found = attributes(&read.whole).map(|(of_block, words)| (of_block, words.join(&b' ')));
        let expected = [
            (true, "kind block "),
            (false, "kind a 1"),
            (false, "kind b 2"),
        ];
        let mut spoilt = Response {
            value: Some(response::Value::FinalizeBlock(
                Message::decode(read.whole.clone()).unwrap(),
            )),
        }
        .encode_to_vec();
        spoilt
            .iter_mut()
            .filter(|byte| **byte == b'l')
            .for_each(|byte| *byte = 0xff);
        let mended =
            ResponseFinalizeBlock::decode(Finalized::of(&spoilt.into()).unwrap().whole).unwrap();
        assert_eq!(
            (
                &*mended.tx_results[0].log,
                &*mended.events[0].attributes[0].key
            ),
            ("?og", "b?ock")
        );
        assert!(found.eq(expected.map(|(of_block, words)| (of_block, words.into()))));
    }
}
