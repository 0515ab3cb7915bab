//! Reads `genesis.json`, in the form of CometBFT or in that of the Cosmos SDK.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tendermint_proto::google::protobuf::{Duration, Timestamp};
use tendermint_proto::v0_38::abci::{RequestInitChain, ValidatorUpdate};
use tendermint_proto::v0_38::types::{
    BlockParams, ConsensusParams, EvidenceParams, ValidatorParams, VersionParams,
};

use super::consensus::Validator;
use super::genesis::default_params;

/// As in CometBFT.
const CHAIN_ID_BYTES_MAX: usize = 50;

#[derive(Deserialize)]
#[serde(expecting = "an object")]
struct File<'a> {
    chain_id: String,
    genesis_time: Value,
    #[serde(default)]
    initial_height: Value,
    #[serde(default)]
    consensus_params: Value,
    #[serde(default)]
    validators: Value,
    /// The SDK has `params` and `validators` here.
    #[serde(default)]
    consensus: Value,
    #[serde(borrow)]
    app_state: Option<&'a RawValue>,
}

pub fn parse(bytes: &[u8]) -> Result<RequestInitChain, String> {
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err("this is UTF-16; save it as UTF-8".to_owned());
    }
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    let file: File<'_> = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if !(1..=CHAIN_ID_BYTES_MAX).contains(&file.chain_id.len()) {
        return Err(format!(
            "chain_id: expected 1 to {CHAIN_ID_BYTES_MAX} bytes"
        ));
    }
    let either = |own: &'_ Value, name| {
        if own.is_null() {
            &file.consensus[name]
        } else {
            own
        }
        .clone()
    };
    let time = Timestamp::deserialize(&file.genesis_time);
    let initial_height = number(&file.initial_height, "initial_height")?.unwrap_or(1);
    if !(0..1 << 62).contains(&initial_height) {
        return Err("initial_height: expected a positive number below 2^62".to_owned());
    }
    let app_state = file.app_state.map_or("", RawValue::get);
    Ok(RequestInitChain {
        time: Some(
            time.map_err(|_| "genesis_time: expected a time such as \"2026-01-31T12:00:00Z\"")?,
        ),
        consensus_params: Some(params(&either(&file.consensus_params, "params"))?),
        validators: validators(&either(&file.validators, "validators"))?,
        app_state_bytes: Bytes::copy_from_slice(app_state.as_bytes()),
        initial_height: initial_height.max(1),
        chain_id: file.chain_id,
    })
}

/// CometBFT writes numbers as strings, and the SDK some of them bare.
fn number(value: &Value, name: &str) -> Result<Option<i64>, String> {
    let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
    if number.is_none() && !value.is_null() {
        return Err(format!("{name}: expected a whole number"));
    }
    Ok(number)
}

fn params(all: &Value) -> Result<ConsensusParams, String> {
    const NS_PER_S: i64 = 1_000_000_000;
    let get = |part: &str, name: &str, default| {
        number(&all[part][name], &format!("{part}.{name}")).map(|number| number.unwrap_or(default))
    };
    if get("abci", "vote_extensions_enable_height", 0)? != 0 {
        return Err(
            "vote_extensions_enable_height: twostep has no vote extensions; set it to 0".to_owned(),
        );
    }
    let usual = default_params();
    let (block, evidence) = (
        usual.block.unwrap_or_default(),
        usual.evidence.unwrap_or_default(),
    );
    let max_bytes = get("block", "max_bytes", block.max_bytes)?;
    if max_bytes < 1 && max_bytes != -1 {
        return Err("block.max_bytes: expected a positive number, or -1".to_owned());
    }
    let age_ns = evidence.max_age_duration.unwrap_or_default().seconds * NS_PER_S;
    let age_ns = get("evidence", "max_age_duration", age_ns)?;
    let key_types = Vec::deserialize(&all["validator"]["pub_key_types"]).ok();
    Ok(ConsensusParams {
        block: Some(BlockParams {
            max_bytes,
            max_gas: get("block", "max_gas", block.max_gas)?,
        }),
        evidence: Some(EvidenceParams {
            max_age_num_blocks: get(
                "evidence",
                "max_age_num_blocks",
                evidence.max_age_num_blocks,
            )?,
            max_age_duration: Some(Duration {
                seconds: age_ns / NS_PER_S,
                nanos: (age_ns % NS_PER_S) as i32,
            }),
            max_bytes: get("evidence", "max_bytes", evidence.max_bytes)?,
        }),
        validator: key_types
            .map(|pub_key_types| ValidatorParams { pub_key_types })
            .or(usual.validator),
        version: Some(VersionParams {
            app: get("version", "app", 0)?.cast_unsigned(),
        }),
        abci: usual.abci,
    })
}

fn validators(all: &Value) -> Result<Vec<ValidatorUpdate>, String> {
    let validator = |(place, one): (usize, &Value)| {
        let key = &one["pub_key"];
        let key = key["value"]
            .as_str()
            .filter(|_| key["type"] == "tendermint/PubKeyEd25519");
        let key = key
            .and_then(|key| BASE64_STANDARD.decode(key).ok())
            .filter(|key| key.len() == 32);
        let key = key.ok_or_else(|| format!("validators[{place}]: expected an Ed25519 key"))?;
        let power = number(&one["power"], "power")
            .ok()
            .flatten()
            .filter(|power| *power > 0);
        let power =
            power.ok_or_else(|| format!("validators[{place}]: expected a positive power"))?;
        Ok(Validator {
            key: key.into(),
            power,
        }
        .to_update())
    };
    match all {
        Value::Null => Ok(Vec::new()),
        Value::Array(all) => all.iter().enumerate().map(validator).collect(),
        _ => Err("validators: expected a list".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abci::genesis::Genesis;

    const VALIDATORS: &str = r#""validators": [{"power": "7", "pub_key":
        {"type": "tendermint/PubKeyEd25519", "value": "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="}}]"#;
    const PARAMS: &str = r#"{"block": {"max_bytes": "5000", "max_gas": "9"}}"#;

    fn file(fields: &str) -> String {
        format!(r#"{{"chain_id": "tea-1", "genesis_time": "2026-01-31T12:00:00Z", {fields}}}"#)
    }

    fn digest(text: &str) -> Bytes {
        Genesis::of_file(parse(text.as_bytes()).unwrap())
            .consensus
            .genesis
    }

    #[test]
    fn both_forms_are_the_same_genesis() {
        let comet = file(&format!(
            r#""initial_height": "5", "consensus_params": {PARAMS}, {VALIDATORS}"#
        ));
        let sdk = file(&format!(
            r#""initial_height": 5, "consensus": {{"params": {PARAMS}, {VALIDATORS}}}"#
        ));
        let request = parse(sdk.as_bytes()).unwrap();
        assert_eq!(
            (request.initial_height, request.validators[0].power),
            (5, 7)
        );
        assert_eq!(request.consensus_params.unwrap().block.unwrap().max_gas, 9);
        assert_eq!(digest(&comet), digest(&sdk));
    }

    #[test]
    fn the_digest_depends_on_the_content_alone() {
        let text = file("\"app_state\": {\n \"a\\\"\": \"b c\"\n}");
        assert_eq!(
            digest(&text),
            digest(&format!("\u{feff}{}\r\n", text.replace('\n', "\r\n\t")))
        );
        assert_ne!(digest(&text), digest(&text.replace("b c", "bc")));
    }

    #[test]
    fn an_error_names_its_field() {
        for (fields, named) in [
            (r#""initial_height": "x""#, "initial_height"),
            (r#""validators": [{}]"#, "validators[0]"),
            (
                r#""consensus_params": {"block": {"max_bytes": 0}}"#,
                "block.max_bytes",
            ),
            (
                r#""consensus": {"params": {"abci": {"vote_extensions_enable_height": "1"}}}"#,
                "vote extensions",
            ),
        ] {
            assert!(
                parse(file(fields).as_bytes()).unwrap_err().contains(named),
                "{fields}"
            );
        }
        assert!(parse(b"{}").unwrap_err().contains("chain_id"));
    }
}
