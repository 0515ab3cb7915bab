//! The validators and parameters of a block. They are the application's bookkeeping: the validators
//! count as signers and propose in turn, and have no part in the order.

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{ResponseInitChain, ValidatorUpdate};
use tendermint_proto::v0_38::crypto::{PublicKey, public_key::Sum};
use tendermint_proto::v0_38::types::{ConsensusParams, SimpleValidator};

/// The most bytes of transactions in a block, whatever the parameters allow.
const TXS_BYTES_MAX: usize = 4 << 20;
/// What CometBFT deducts from `max_bytes` for the header, and for each signature.
const HEADER_BYTES: usize = 731;
const SIGNATURE_BYTES: usize = 111;

#[derive(Clone, PartialEq, Message)]
pub struct Validator {
    /// Ed25519.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(int64, tag = "2")]
    pub power: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Consensus {
    #[prost(string, tag = "1")]
    pub chain_id: String,
    /// The digest of `genesis.json`. Empty without that file.
    #[prost(bytes = "bytes", tag = "2")]
    pub genesis: Bytes,
    #[prost(message, required, tag = "3")]
    pub params: ConsensusParams,
    #[prost(message, repeated, tag = "4")]
    pub validators: Vec<Validator>,
    /// Those of the block before, and of the next one. Empty if they are the same.
    #[prost(message, repeated, tag = "5")]
    pub last: Vec<Validator>,
    #[prost(message, repeated, tag = "6")]
    pub next: Vec<Validator>,
}

/// What a block changes: the parameters of the next block, and the validators of the one after it.
#[derive(Clone, PartialEq, Message)]
pub struct Updates {
    #[prost(message, repeated, tag = "1")]
    pub validators: Vec<Validator>,
    #[prost(message, optional, tag = "2")]
    pub params: Option<ConsensusParams>,
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let hash = digest(&SHA256, bytes);
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl Validator {
    pub fn address(&self) -> Bytes {
        Bytes::copy_from_slice(&sha256(&self.key)[..20])
    }

    pub fn to_update(&self) -> ValidatorUpdate {
        ValidatorUpdate {
            pub_key: Some(PublicKey {
                sum: Some(Sum::Ed25519(self.key.to_vec())),
            }),
            power: self.power,
        }
    }

    /// None unless the key is one of Ed25519 and the power is not negative.
    pub fn of(update: &ValidatorUpdate) -> Option<Validator> {
        match update.pub_key.as_ref()?.sum.as_ref()? {
            Sum::Ed25519(key) if key.len() == 32 && update.power >= 0 => Some(Validator {
                key: Bytes::copy_from_slice(key),
                power: update.power,
            }),
            _ => None,
        }
    }
}

impl Consensus {
    pub fn last_validators(&self) -> &[Validator] {
        if self.last.is_empty() {
            &self.validators
        } else {
            &self.last
        }
    }

    pub fn next_validators(&self) -> &[Validator] {
        if self.next.is_empty() {
            &self.validators
        } else {
            &self.next
        }
    }

    /// That of the first block. This is that of the genesis.
    pub fn begun(&self, answer: &ResponseInitChain) -> Consensus {
        let named: Vec<_> = answer.validators.iter().filter_map(Validator::of).collect();
        let validators = if named.is_empty() {
            &self.validators
        } else {
            &named
        };
        Consensus {
            validators: updated(&[], validators),
            params: merged(&self.params, answer.consensus_params.as_ref()),
            ..self.clone()
        }
    }

    /// That of the next block.
    pub fn after(&self, updates: &Updates) -> Consensus {
        let validators = self.next_validators().to_vec();
        let unless_same = |other: Vec<Validator>| {
            if other == validators {
                Vec::new()
            } else {
                other
            }
        };
        Consensus {
            chain_id: self.chain_id.clone(),
            genesis: self.genesis.clone(),
            params: merged(&self.params, updates.params.as_ref()),
            last: unless_same(self.validators.clone()),
            next: if updates.validators.is_empty() {
                Vec::new()
            } else {
                unless_same(updated(&validators, &updates.validators))
            },
            validators,
        }
    }

    /// The most bytes of transactions in the block, counted by [`tx_bytes`].
    pub fn txs_bytes_max(&self) -> usize {
        let most = self
            .params
            .block
            .and_then(|block| usize::try_from(block.max_bytes).ok());
        let other = HEADER_BYTES + SIGNATURE_BYTES * self.validators.len();
        let most = most.filter(|most| *most > 0);
        most.map_or(TXS_BYTES_MAX, |most| {
            most.saturating_sub(other).min(TXS_BYTES_MAX)
        })
    }

    pub fn gas_max(&self) -> i64 {
        let most = self.params.block.map(|block| block.max_gas);
        most.filter(|most| *most >= 0).unwrap_or(i64::MAX)
    }
}

/// What a transaction takes in a block of CometBFT.
pub fn tx_bytes(tx: &[u8]) -> usize {
    1 + prost::length_delimiter_len(tx.len()) + tx.len()
}

/// Ordered as in CometBFT: by falling power, then by address.
fn updated(validators: &[Validator], updates: &[Validator]) -> Vec<Validator> {
    let mut all = validators.to_vec();
    for update in updates {
        all.retain(|one| one.key != update.key);
        all.extend(Some(update).filter(|one| one.power > 0).cloned());
    }
    all.sort_by_cached_key(|one| (-one.power, one.address()));
    all
}

fn merged(params: &ConsensusParams, update: Option<&ConsensusParams>) -> ConsensusParams {
    let (old, new) = (params.clone(), update.cloned().unwrap_or_default());
    ConsensusParams {
        block: new.block.or(old.block),
        evidence: new.evidence.or(old.evidence),
        validator: new.validator.or(old.validator),
        version: new.version.or(old.version),
        abci: new.abci.or(old.abci),
    }
}

/// The root of their Merkle tree (RFC 6962), as in CometBFT.
pub fn validators_hash(validators: &[Validator]) -> [u8; 32] {
    match validators {
        [] => sha256(&[]),
        [one] => {
            let leaf = SimpleValidator {
                pub_key: one.to_update().pub_key,
                voting_power: one.power,
            };
            sha256(&[&[0][..], &leaf.encode_to_vec()].concat())
        }
        all => {
            let (left, right) = all.split_at(all.len().next_power_of_two() / 2);
            sha256(&[&[1][..], &validators_hash(left), &validators_hash(right)].concat())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validator(name: u8, power: i64) -> Validator {
        Validator {
            key: vec![name; 32].into(),
            power,
        }
    }

    fn updates(validators: &[Validator]) -> Updates {
        Updates {
            validators: validators.to_vec(),
            params: None,
        }
    }

    #[test]
    fn an_update_holds_two_blocks_later_and_signs_in_the_third() {
        let (old, new) = (
            [validator(1, 5), validator(2, 1)],
            [validator(3, 9), validator(1, 5)],
        );
        let first = Consensus {
            validators: old.to_vec(),
            ..Consensus::default()
        };
        let second = first.after(&updates(&[validator(2, 0), validator(3, 9)]));
        assert_eq!(
            (&second.validators[..], second.next_validators()),
            (&old[..], &new[..])
        );
        let third = second.after(&Updates::default());
        assert_eq!(
            (third.last_validators(), &third.validators[..]),
            (&old[..], &new[..])
        );
        assert_eq!(third.after(&Updates::default()).last_validators(), new);
    }

    #[test]
    fn the_last_validator_stays() {
        let first = Consensus {
            validators: vec![validator(1, 5)],
            ..Consensus::default()
        };
        assert_eq!(first.after(&updates(&[validator(1, 0)])), first);
    }
}
