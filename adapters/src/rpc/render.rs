//! The JSON of CometBFT 0.38: numbers of 64 bits are strings, hashes hexadecimal, other bytes base64.

use base64::prelude::{BASE64_STANDARD, Engine};
use hex::encode_upper as hex;
use prost::Message;
use serde_json::{Value, json};
use tendermint_proto::v0_38::abci::{ExecTxResult, RequestInitChain, ResponseInfo, ResponseQuery};
use tendermint_proto::v0_38::types::ConsensusParams;

use super::chain::FullBlock;
use super::request::RpcError;
use crate::abci::block::{Block, ChainStatus, Header, tx_hash};
use crate::abci::consensus::Validator;
use crate::abci::genesis::{BLOCK_VERSION, COMETBFT_VERSION, Genesis, P2P_VERSION};

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Clients refuse an empty hash.
fn hash_or(hash: &[u8], substitute: &[u8]) -> String {
    hex(if hash.is_empty() { substitute } else { hash })
}

fn app_version(header: &Header, genesis: &Genesis) -> String {
    let version = genesis.consensus_of(header).params.version;
    version.unwrap_or_default().app.to_string()
}

/// The gateway poses as the first node, which is a validator only if the application says so.
pub fn status(status: &ChainStatus, genesis: &Genesis, address: &str) -> Value {
    let mut sync_info = json!({});
    for (which, header) in [("latest", &status.latest), ("earliest", &status.earliest)] {
        let height = if header.is_genesis() {
            0
        } else {
            header.height
        };
        // CometBFT names the hash in the header, and release 0.1.0 named that after the block.
        let app_hash = header
            .consensus
            .as_ref()
            .map_or(&header.app_hash, |_| &header.last_app_hash);
        sync_info[format!("{which}_block_hash")] = hash_or(&header.hash, &header.digest()).into();
        sync_info[format!("{which}_app_hash")] = hash_or(app_hash, &header.digest()).into();
        sync_info[format!("{which}_block_height")] = height.to_string().into();
        sync_info[format!("{which}_block_time")] = json!(header.timestamp());
    }
    let (own, consensus) = (
        &genesis.consensus.validators[0],
        genesis.consensus_of(&status.latest),
    );
    let power = consensus
        .validators
        .iter()
        .find(|one| one.key == own.key)
        .map_or(0, |one| one.power);
    json!({
        "node_info": {
            "protocol_version": {"p2p": P2P_VERSION.to_string(), "block": BLOCK_VERSION.to_string(), "app": app_version(&status.latest, genesis)},
            "id": hex::encode(own.address()),
            "listen_addr": address,
            "network": consensus.chain_id,
            "version": COMETBFT_VERSION,
            "channels": "00",
            "moniker": "twostep",
            "other": {"tx_index": "on", "rpc_address": address},
        },
        "sync_info": sync_info,
        "validator_info": {"address": hex(own.address()), "pub_key": key(own), "voting_power": power.to_string()},
    })
}

fn key(validator: &Validator) -> Value {
    json!({"type": "tendermint/PubKeyEd25519", "value": base64(&validator.key)})
}

pub fn validator(one: &Validator) -> Value {
    json!({"address": hex(one.address()), "pub_key": key(one), "voting_power": one.power.to_string(), "proposer_priority": "0"})
}

/// Only the parts that it has.
pub fn params(params: &ConsensusParams) -> Value {
    let block = params.block.map(
        |one| json!({"max_bytes": one.max_bytes.to_string(), "max_gas": one.max_gas.to_string()}),
    );
    let evidence = params.evidence.map(|one| {
        let age = one.max_age_duration.unwrap_or_default();
        let age_ns = i128::from(age.seconds) * 1_000_000_000 + i128::from(age.nanos);
        json!({"max_age_num_blocks": one.max_age_num_blocks.to_string(), "max_age_duration": age_ns.to_string(), "max_bytes": one.max_bytes.to_string()})
    });
    let parts = [
        ("block", block),
        ("evidence", evidence),
        ("validator", params.validator.as_ref().map(|one| json!({"pub_key_types": one.pub_key_types}))),
        ("version", params.version.map(|one| json!({"app": one.app.to_string()}))),
        ("abci", params.abci.map(|one| json!({"vote_extensions_enable_height": one.vote_extensions_enable_height.to_string()}))),
    ];
    parts
        .into_iter()
        .filter_map(|(name, part)| Some((name, part?)))
        .collect()
}

pub fn genesis(request: &RequestInitChain) -> Result<Value, RpcError> {
    let validators = request.validators.iter().filter_map(Validator::of);
    let validators = validators.map(|one| json!({"address": hex(one.address()), "pub_key": key(&one), "power": one.power.to_string(), "name": ""}));
    let mut file = json!({
        "genesis_time": request.time,
        "chain_id": request.chain_id,
        "initial_height": request.initial_height.to_string(),
        "consensus_params": request.consensus_params.as_ref().map(params),
        "validators": Value::from_iter(validators),
        "app_hash": "",
    });
    if !request.app_state_bytes.is_empty() {
        let state = serde_json::from_slice(&request.app_state_bytes);
        file["app_state"] = state.map_err(|_| RpcError::internal("app_state.json is not JSON"))?;
    }
    Ok(file)
}

pub fn block_id(hash: &[u8]) -> Value {
    json!({"hash": hex(hash), "parts": {"total": u8::from(!hash.is_empty()), "hash": hex(hash)}})
}

/// A hash without a counterpart here is that of no bytes.
pub fn header(header: &Header, genesis: &Genesis) -> Value {
    let (nothing, [validators, next_validators]) =
        (hex(tx_hash(&[])), genesis.validators_hashes(header));
    json!({
        "version": {"block": BLOCK_VERSION.to_string(), "app": app_version(header, genesis)},
        "chain_id": genesis.consensus_of(header).chain_id,
        "height": header.height.to_string(),
        "time": header.timestamp(),
        "last_block_id": block_id(&header.last_hash),
        "last_commit_hash": nothing,
        "data_hash": hex(&header.hash),
        "validators_hash": hex(validators),
        "next_validators_hash": hex(next_validators),
        "consensus_hash": nothing,
        "app_hash": hash_or(&header.last_app_hash, &header.hash),
        "last_results_hash": nothing,
        "evidence_hash": nothing,
        "proposer_address": genesis.proposer(header).map(|one| hex(one.address())),
    })
}

/// Validators sign nothing.
pub fn commit(height: i64, hash: &[u8]) -> Value {
    json!({"height": height.to_string(), "round": 0, "block_id": block_id(hash), "signatures": []})
}

/// `decree` is our own field.
pub fn block(block: &Block, genesis: &Genesis) -> Value {
    let own = &block.header;
    json!({
        "block_id": block_id(&own.hash),
        "decree": own.decree.to_string(),
        "block": {
            "header": header(own, genesis),
            "data": {"txs": Value::from_iter(block.txs.iter().map(base64))},
            "evidence": {"evidence": []},
            "last_commit": commit(own.height - 1, &own.last_hash),
        },
    })
}

pub fn meta(block: &Block, genesis: &Genesis) -> Value {
    json!({
        "block_id": block_id(&block.header.hash),
        "block_size": block.encoded_len().to_string(),
        "header": header(&block.header, genesis),
        "num_txs": block.txs.len().to_string(),
    })
}

/// It names only the updates that take effect.
pub fn finalized(full: &FullBlock, results_name: &str, events_name: &str) -> Value {
    let (response, updates) = (
        &full.response,
        full.block.header.updates.clone().unwrap_or_default(),
    );
    let validators = updates.validators.iter().map(|one| {
        let key = json!({"type": "tendermint.crypto.PublicKey_Ed25519", "value": {"ed25519": base64(&one.key)}});
        json!({"pub_key": {"Sum": key}, "power": one.power.to_string()})
    });
    json!({
        results_name: Value::from_iter(response.tx_results.iter().map(result)),
        events_name: response.events,
        "validator_updates": Value::from_iter(validators),
        "consensus_param_updates": updates.params.as_ref().map(params),
        "app_hash": base64(&response.app_hash),
    })
}

pub fn tx(full: &FullBlock, place: usize) -> Option<Value> {
    let (tx, outcome) = full
        .block
        .txs
        .get(place)
        .zip(full.response.tx_results.get(place))?;
    let height = full.block.header.height.to_string();
    Some(
        json!({"hash": hex(tx_hash(tx)), "height": height, "index": place, "tx_result": result(outcome), "tx": base64(tx)}),
    )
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
