//! The requests that show a block to the application.

use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{
    CommitInfo, ExtendedCommitInfo, ExtendedVoteInfo, RequestFinalizeBlock, RequestPrepareProposal,
    RequestProcessProposal, Validator, VoteInfo,
};
use tendermint_proto::v0_38::types::BlockIdFlag;

use super::block::Block;
use super::consensus;
use super::genesis::Genesis;

/// All validators of the block before count as its signers.
pub fn finalize_block(genesis: &Genesis, block: &Block) -> RequestFinalizeBlock {
    let header = &block.header;
    let signers = genesis.consensus_of(header).last_validators().iter();
    let votes = signers
        .filter(|_| !header.last_hash.is_empty())
        .map(|one| VoteInfo {
            validator: Some(Validator {
                address: one.address(),
                power: one.power,
            }),
            block_id_flag: BlockIdFlag::Commit.into(),
        });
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
        next_validators_hash: Bytes::copy_from_slice(&genesis.validators_hashes(header)[1]),
        proposer_address: genesis
            .proposer(header)
            .map(consensus::Validator::address)
            .unwrap_or_default(),
    }
}

pub fn process_proposal(genesis: &Genesis, block: &Block) -> RequestProcessProposal {
    let request = finalize_block(genesis, block);
    RequestProcessProposal {
        txs: request.txs,
        proposed_last_commit: request.decided_last_commit,
        misbehavior: request.misbehavior,
        hash: request.hash,
        height: request.height,
        time: request.time,
        next_validators_hash: request.next_validators_hash,
        proposer_address: request.proposer_address,
    }
}

/// The transactions of the block are those that the application may choose from.
pub fn prepare_proposal(
    genesis: &Genesis,
    block: &Block,
    bytes_max: usize,
) -> RequestPrepareProposal {
    let bytes_max = bytes_max.min(genesis.consensus_of(&block.header).txs_bytes_max());
    let request = finalize_block(genesis, block);
    let votes = request.decided_last_commit.unwrap_or_default().votes;
    let votes = votes.into_iter().map(|vote| ExtendedVoteInfo {
        validator: vote.validator,
        block_id_flag: vote.block_id_flag,
        ..ExtendedVoteInfo::default()
    });
    RequestPrepareProposal {
        max_tx_bytes: (bytes_max as u64).cast_signed(),
        txs: request.txs,
        local_last_commit: Some(ExtendedCommitInfo {
            round: 0,
            votes: votes.collect(),
        }),
        misbehavior: request.misbehavior,
        height: request.height,
        time: request.time,
        next_validators_hash: request.next_validators_hash,
        proposer_address: request.proposer_address,
    }
}
