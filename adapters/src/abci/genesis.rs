//! How a chain begins: with `genesis.json`, or else with the first epoch of the cluster.

use std::borrow::Cow;

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::google::protobuf::{Duration, Timestamp};
use tendermint_proto::v0_38::abci::{RequestInitChain, ValidatorUpdate};
use tendermint_proto::v0_38::types::{
    AbciParams, BlockParams, ConsensusParams, EvidenceParams, ValidatorParams, VersionParams,
};
use twostep_engine::configuration::Configuration;

use super::block::{Header, nanoseconds};
use super::consensus::{Consensus, Validator, sha256, validators_hash};

pub const COMETBFT_VERSION: &str = "0.38.0";
pub const BLOCK_VERSION: u64 = 11;
pub const P2P_VERSION: u64 = 8;

#[derive(Clone, Debug)]
pub struct Genesis {
    pub init_chain: RequestInitChain,
    /// Before InitChain. A chain that began in protocol version 1 has it for ever.
    pub consensus: Consensus,
}

/// The defaults of CometBFT.
pub fn default_params() -> ConsensusParams {
    ConsensusParams {
        block: Some(BlockParams {
            max_bytes: 21 << 20,
            max_gas: -1,
        }),
        evidence: Some(EvidenceParams {
            max_age_num_blocks: 100_000,
            max_age_duration: Some(Duration {
                seconds: 48 * 3600,
                nanos: 0,
            }),
            max_bytes: 1 << 20,
        }),
        validator: Some(ValidatorParams {
            pub_key_types: vec!["ed25519".to_owned()],
        }),
        version: Some(VersionParams::default()),
        abci: Some(AbciParams::default()),
    }
}

impl Genesis {
    /// The nodes are the validators, each with power 1.
    pub fn of(first_epoch: &Configuration, app_state: Bytes) -> Genesis {
        let validators = first_epoch.members().iter().map(|member| {
            let key = Bytes::copy_from_slice(member.public.sign.as_bytes());
            Validator { key, power: 1 }.to_update()
        });
        let init_chain = RequestInitChain {
            // A cluster has no time before its first decree. Some libraries take 0 for a missing field.
            time: Some(Timestamp {
                seconds: 1,
                nanos: 1,
            }),
            chain_id: format!("twostep-{}", hex::encode(&first_epoch.cluster().0[..8])),
            consensus_params: Some(default_params()),
            validators: validators.collect(),
            app_state_bytes: app_state,
            initial_height: 1,
        };
        Genesis::new(init_chain, Bytes::new())
    }

    /// Its digest does not depend on the white space of the file.
    pub fn of_file(init_chain: RequestInitChain) -> Genesis {
        let compact = RequestInitChain {
            app_state_bytes: without_white_space(&init_chain.app_state_bytes).into(),
            ..init_chain.clone()
        };
        let digest = Bytes::copy_from_slice(&sha256(&compact.encode_to_vec()));
        Genesis::new(init_chain, digest)
    }

    fn new(init_chain: RequestInitChain, digest: Bytes) -> Genesis {
        let consensus = Consensus {
            chain_id: init_chain.chain_id.clone(),
            genesis: digest,
            params: init_chain.consensus_params.clone().unwrap_or_default(),
            validators: init_chain
                .validators
                .iter()
                .filter_map(Validator::of)
                .collect(),
            ..Consensus::default()
        };
        Genesis {
            init_chain,
            consensus,
        }
    }

    /// Whether the chain has a `genesis.json`. It then follows CometBFT where release 0.1.0 did not.
    pub fn has_file(&self) -> bool {
        !self.consensus.genesis.is_empty()
    }

    /// What stands before the first block. The hash of that block covers it.
    pub fn header(&self) -> Header {
        if !self.has_file() {
            return Header::default();
        }
        Header {
            height: self.init_chain.initial_height - 1,
            time: self.init_chain.time.as_ref().map_or(0, nanoseconds),
            consensus: Some(self.consensus.clone()),
            ..Header::default()
        }
    }

    pub fn consensus_of<'a>(&'a self, header: &'a Header) -> &'a Consensus {
        header.consensus.as_ref().unwrap_or(&self.consensus)
    }

    /// That of the block after this one. Before the first block, InitChain may still change it.
    pub fn consensus_after<'a>(&'a self, header: &Header) -> Cow<'a, Consensus> {
        header
            .consensus_after()
            .map_or(Cow::Borrowed(&self.consensus), Cow::Owned)
    }

    /// The validators propose in turn. The true leader differs from learner to learner.
    pub fn proposer<'a>(&'a self, header: &'a Header) -> Option<&'a Validator> {
        let validators = &self.consensus_of(header).validators;
        let turn = header
            .consensus
            .as_ref()
            .and_then(|_| usize::try_from(header.height).ok());
        validators.get(turn.unwrap_or(0).checked_rem(validators.len())?)
    }

    /// The hashes of the validators of a block, and of the next one.
    pub fn validators_hashes(&self, header: &Header) -> [[u8; 32]; 2] {
        match &header.consensus {
            Some(own) => [&own.validators[..], own.next_validators()].map(validators_hash),
            None => {
                let keys = self.consensus.validators.iter().map(|one| &one.key[..]);
                [sha256(&keys.collect::<Vec<_>>().concat()); 2]
            }
        }
    }

    /// What admins would have to do for this update. An update has neither an address nor a key for links.
    pub fn proposal(&self, update: &ValidatorUpdate) -> String {
        let Some(Validator { key, power }) = Validator::of(update) else {
            return "a validator without an Ed25519 key, which no node can be".to_owned();
        };
        let node = self
            .consensus
            .validators
            .iter()
            .position(|known| known.key == key);
        let key = hex::encode(key);
        let change = match (node, power) {
            (Some(node), 0) => format!("remove {node}"),
            (None, 0) => "remove NODE".to_owned(),
            (None, _) => "add ADDRESS,KEYS".to_owned(),
            (Some(node), _) => {
                return format!("power {power} for node {node}, but all nodes count alike");
            }
        };
        format!(
            "power {power} for the validator {key}. Node numbers are those of the first epoch, so \
             check that the node still has this key. Admins who agree sign: twostep cluster \
             {change} --out change.toml --cluster ADMIN-DIR"
        )
    }
}

fn without_white_space(json: &[u8]) -> Vec<u8> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let counts = |byte: &u8| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_quoted || !byte.is_ascii_whitespace()
    };
    json.iter().copied().filter(counts).collect()
}
