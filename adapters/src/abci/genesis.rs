//! What CometBFT takes from its genesis file, derived from the first epoch of the cluster.
//!
//! Its nodes are the validators for ever, each with power 1. All of them have signed each block, and
//! the first one proposed it. The true voters and the true leader differ from learner to learner.

use aws_lc_rs::digest::{SHA256, digest};
use prost::bytes::Bytes;
use tendermint_proto::google::protobuf::{Duration, Timestamp};
use tendermint_proto::v0_38::abci::{
    CommitInfo, RequestFinalizeBlock, RequestInitChain, Validator, ValidatorUpdate, VoteInfo,
};
use tendermint_proto::v0_38::crypto::{PublicKey, public_key::Sum};
use tendermint_proto::v0_38::types::{
    AbciParams, BlockIdFlag, BlockParams, ConsensusParams, EvidenceParams, ValidatorParams,
    VersionParams,
};
use twostep_engine::configuration::Configuration;

use super::block::Block;

pub const COMETBFT_VERSION: &str = "0.38.0";
pub const BLOCK_VERSION: u64 = 11;
pub const P2P_VERSION: u64 = 8;

#[derive(Clone, Debug)]
pub struct Genesis {
    pub chain_id: String,
    /// The Ed25519 keys, by node.
    pub keys: Vec<[u8; 32]>,
    pub addresses: Vec<Bytes>,
    pub validators_hash: Bytes,
}

impl Genesis {
    pub fn of(first_epoch: &Configuration) -> Genesis {
        let members = first_epoch.members().iter();
        let keys: Vec<_> = members
            .map(|member| *member.public.sign.as_bytes())
            .collect();
        Genesis {
            chain_id: format!("twostep-{}", hex::encode(&first_epoch.cluster().0[..8])),
            addresses: keys
                .iter()
                .map(|key| Bytes::copy_from_slice(&digest(&SHA256, key).as_ref()[..20]))
                .collect(),
            validators_hash: Bytes::copy_from_slice(digest(&SHA256, &keys.concat()).as_ref()),
            keys,
        }
    }

    /// The parameters are the defaults of CometBFT. They bind nobody.
    pub fn init_chain(&self, app_state: Bytes) -> RequestInitChain {
        let validator = |key: &[u8; 32]| ValidatorUpdate {
            pub_key: Some(PublicKey {
                sum: Some(Sum::Ed25519(key.to_vec())),
            }),
            power: 1,
        };
        RequestInitChain {
            // A cluster has no time before its first decree. Some libraries take 0 for a missing field.
            time: Some(Timestamp {
                seconds: 1,
                nanos: 1,
            }),
            chain_id: self.chain_id.clone(),
            consensus_params: Some(ConsensusParams {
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
            }),
            validators: self.keys.iter().map(validator).collect(),
            app_state_bytes: app_state,
            initial_height: 1,
        }
    }

    pub fn finalize_block(&self, block: &Block) -> RequestFinalizeBlock {
        let header = &block.header;
        let vote = |address: &Bytes| VoteInfo {
            validator: Some(Validator {
                address: address.clone(),
                power: 1,
            }),
            block_id_flag: BlockIdFlag::Commit.into(),
        };
        let votes = self
            .addresses
            .iter()
            .filter(|_| header.height > 1)
            .map(vote);
        RequestFinalizeBlock {
            txs: if header.is_fatal {
                Vec::new()
            } else {
                block.txs.clone()
            },
            decided_last_commit: Some(CommitInfo {
                round: 0,
                votes: votes.collect(),
            }),
            misbehavior: Vec::new(),
            hash: header.hash.clone(),
            height: header.height,
            time: Some(header.timestamp()),
            next_validators_hash: self.validators_hash.clone(),
            proposer_address: self.addresses[0].clone(),
        }
    }

    /// What admins would have to do for this update. An update has neither an address nor a key for links.
    pub fn proposal(&self, update: &ValidatorUpdate) -> String {
        let Some(PublicKey {
            sum: Some(Sum::Ed25519(key)),
        }) = &update.pub_key
        else {
            return "a validator without an Ed25519 key, which no node can be".to_owned();
        };
        let node = self.keys.iter().position(|known| known[..] == **key);
        let (key, power) = (hex::encode(key), update.power);
        let change = match (node, power) {
            (Some(node), 0) => format!("remove {node}"),
            (None, 0) => "remove NODE".to_owned(),
            (None, _) => "add ADDRESS,KEYS".to_owned(),
            (Some(node), _) => {
                return format!("power {power} for node {node}, but all nodes count alike");
            }
        };
        format!(
            "power {power} for the validator {key}. Node numbers are those of the first epoch, so compare the key with \
             `twostep cluster show`. Admins who agree sign: twostep cluster {change} --out change.toml"
        )
    }
}
