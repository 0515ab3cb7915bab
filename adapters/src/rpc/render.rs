//! The JSON of CometBFT 0.38: numbers of 64 bits are strings, hashes hexadecimal, other bytes base64.

use base64::prelude::{BASE64_STANDARD, Engine};
use hex::encode_upper as hex;
use serde_json::{Value, json};
use tendermint_proto::v0_38::abci::{
    ExecTxResult, ResponseFinalizeBlock, ResponseInfo, ResponseQuery,
};

use super::chain::tx_hash;
use crate::abci::block::{Block, ChainStatus};
use crate::abci::genesis::{BLOCK_VERSION, COMETBFT_VERSION, Genesis, P2P_VERSION};

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Clients refuse an empty hash.
fn hash_or(hash: &[u8], substitute: &[u8]) -> String {
    hex(if hash.is_empty() { substitute } else { hash })
}

pub fn status(status: &ChainStatus, genesis: &Genesis, address: &str) -> Value {
    let mut sync_info = json!({"catching_up": false});
    for (which, header) in [("latest", &status.latest), ("earliest", &status.earliest)] {
        sync_info[format!("{which}_block_hash")] = hash_or(&header.hash, &header.digest()).into();
        sync_info[format!("{which}_app_hash")] = hash_or(&header.app_hash, &header.digest()).into();
        sync_info[format!("{which}_block_height")] = header.height.to_string().into();
        sync_info[format!("{which}_block_time")] = json!(header.timestamp());
    }
    json!({
        "node_info": {
            "protocol_version": {"p2p": P2P_VERSION.to_string(), "block": BLOCK_VERSION.to_string(), "app": "0"},
            "id": hex::encode(&genesis.addresses[0]),
            "listen_addr": address,
            "network": genesis.chain_id,
            "version": COMETBFT_VERSION,
            "channels": "00",
            "moniker": "twostep",
            "other": {"tx_index": "on", "rpc_address": address},
        },
        "sync_info": sync_info,
        "validator_info": {
            "address": hex(&genesis.addresses[0]),
            "pub_key": {"type": "tendermint/PubKeyEd25519", "value": base64(genesis.keys[0])},
            "voting_power": "1",
        },
    })
}

fn block_id(hash: &[u8]) -> Value {
    json!({"hash": hex(hash), "parts": {"total": u8::from(!hash.is_empty()), "hash": hex(hash)}})
}

/// `decree` is our own field. A hash without a counterpart here is that of no bytes.
pub fn block(block: &Block, genesis: &Genesis) -> Value {
    let (header, nothing) = (&block.header, hex(tx_hash(&[])));
    json!({
        "block_id": block_id(&header.hash),
        "decree": header.decree.to_string(),
        "block": {
            "header": {
                "version": {"block": BLOCK_VERSION.to_string(), "app": "0"},
                "chain_id": genesis.chain_id,
                "height": header.height.to_string(),
                "time": header.timestamp(),
                "last_block_id": block_id(&header.last_hash),
                "last_commit_hash": nothing,
                "data_hash": hex(&header.hash),
                "validators_hash": hex(&genesis.validators_hash),
                "next_validators_hash": hex(&genesis.validators_hash),
                "consensus_hash": nothing,
                "app_hash": hash_or(&header.last_app_hash, &header.hash),
                "last_results_hash": nothing,
                "evidence_hash": nothing,
                "proposer_address": hex(&genesis.addresses[0]),
            },
            "data": {"txs": Value::from_iter(block.txs.iter().map(base64))},
            "evidence": {"evidence": []},
            "last_commit": {
                "height": (header.height - 1).to_string(),
                "round": 0,
                "block_id": block_id(&header.last_hash),
                "signatures": [],
            },
        },
    })
}

/// It names no updates of validators or parameters, because none takes effect.
pub fn finalized(response: &ResponseFinalizeBlock, results_name: &str, events_name: &str) -> Value {
    json!({
        results_name: Value::from_iter(response.tx_results.iter().map(result)),
        events_name: response.events,
        "validator_updates": [],
        "consensus_param_updates": null,
        "app_hash": base64(&response.app_hash),
    })
}

pub fn result(result: &ExecTxResult) -> Value {
    json!({
        "code": result.code,
        "data": base64(&result.data),
        "log": result.log,
        "info": result.info,
        "gas_wanted": result.gas_wanted.to_string(),
        "gas_used": result.gas_used.to_string(),
        "events": result.events,
        "codespace": result.codespace,
    })
}

pub fn info(info: &ResponseInfo) -> Value {
    json!({"response": {
        "data": info.data,
        "version": info.version,
        "app_version": info.app_version.to_string(),
        "last_block_height": info.last_block_height.to_string(),
        "last_block_app_hash": base64(&info.last_block_app_hash),
    }})
}

pub fn query(answer: &ResponseQuery) -> Value {
    let proof = answer.proof_ops.as_ref().map(|proof| {
        let ops = proof
            .ops
            .iter()
            .map(|op| json!({"type": op.r#type, "key": base64(&op.key), "data": base64(&op.data)}));
        json!({"ops": Value::from_iter(ops)})
    });
    json!({"response": {
        "code": answer.code,
        "log": answer.log,
        "info": answer.info,
        "index": answer.index.to_string(),
        "key": base64(&answer.key),
        "value": base64(&answer.value),
        "proofOps": proof,
        "height": answer.height.to_string(),
        "codespace": answer.codespace,
    }})
}
