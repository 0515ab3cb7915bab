//! The methods about stored blocks and transactions.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use hex::encode_upper as hex;
use serde_json::{Value, json};

use super::chain::{Chain, FullBlock};
use super::render;
use super::request::{Encoding, Params, RpcError};
use crate::abci::block::{Header, TxHash};
use crate::abci::consensus::Consensus;
use crate::abci::direct::Search;
use crate::abci::genesis::Genesis;
use crate::abci::query::Filter;

/// As in CometBFT.
const METAS_MAX: i64 = 20;
const BLOCKS_AT_ONCE: usize = 4;
/// The transactions and results of one page. Bytes.
const PAGE_BYTES_MAX: usize = 32 << 20;

pub struct History<'a> {
    pub chain: &'a Chain,
    pub genesis: &'a Genesis,
    pub params: &'a Params,
}

impl History<'_> {
    pub async fn call(self, method: &str) -> Result<Value, RpcError> {
        let (genesis, params) = (self.genesis, self.params);
        let header = |full: Arc<FullBlock>| render::header(&full.block.header, genesis);
        match method {
            "block" => Ok(render::block(&self.block().await?.block, genesis)),
            "header" => Ok(json!({"header": header(self.block().await?)})),
            "block_by_hash" => Ok(match self.block_by_hash(Encoding::Base64).await? {
                Some(full) => render::block(&full.block, genesis),
                None => json!({"block_id": render::block_id(&[]), "block": null}),
            }),
            "header_by_hash" => {
                Ok(json!({"header": self.block_by_hash(Encoding::Hex).await?.map(header)}))
            }
            "commit" => {
                let full = self.block().await?;
                let commit = render::commit(full.block.header.height, &full.block.header.hash);
                Ok(
                    json!({"signed_header": {"header": header(full), "commit": commit}, "canonical": true}),
                )
            }
            "block_results" => {
                let full = self.block().await?;
                let mut results = render::finalized(&full, "txs_results", "finalize_block_events");
                results["height"] = full.block.header.height.to_string().into();
                Ok(results)
            }
            "blockchain" => self.blockchain().await,
            "validators" => {
                let (height, Consensus { validators, .. }) = self.consensus().await?;
                let (skip, count) = params.page(1)?;
                check_page(skip, count, validators.len())?;
                let page: Vec<_> = validators
                    .iter()
                    .skip(skip)
                    .take(count)
                    .map(render::validator)
                    .collect();
                Ok(
                    json!({"block_height": height.to_string(), "count": page.len().to_string(), "total": validators.len().to_string(), "validators": page}),
                )
            }
            "consensus_params" => {
                let (height, consensus) = self.consensus().await?;
                Ok(
                    json!({"block_height": height.to_string(), "consensus_params": render::params(&consensus.params)}),
                )
            }
            "tx" => {
                let hash = self.hash(Encoding::Base64)?;
                let missing = || RpcError::internal(format!("tx ({}) not found", hex(hash)));
                let (height, place) = self.chain.find(&hash, false).await?.ok_or_else(missing)?;
                render::tx(&*self.chain.block(height).await?, place).ok_or_else(missing)
            }
            "tx_search" => self.search(false, "txs", 2).await,
            "block_search" => self.search(true, "blocks", 1).await,
            _ => Err(RpcError::Method(method.to_owned())),
        }
    }

    fn hash(&self, encoding: Encoding) -> Result<TxHash, RpcError> {
        let hash = self.params.bytes(0, "hash", encoding)?.try_into();
        hash.map_err(|_| RpcError::Params("hash: expected 32 bytes".to_owned()))
    }

    async fn block_by_hash(&self, encoding: Encoding) -> Result<Option<Arc<FullBlock>>, RpcError> {
        match self.chain.find(&self.hash(encoding)?, true).await? {
            Some((height, _)) => self.chain.block(height).await.map(Some),
            None => Ok(None),
        }
    }

    async fn latest(&self) -> Result<Header, RpcError> {
        let latest = Some(self.chain.latest().await?).filter(|latest| !latest.is_genesis());
        latest.ok_or_else(|| RpcError::internal("there is no block yet"))
    }

    async fn block(&self) -> Result<Arc<FullBlock>, RpcError> {
        match self.params.get(0, "height")? {
            ..=-1 => Err(RpcError::internal("height must be greater than 0")),
            height @ 1.. if height < *self.chain.height.borrow() => self.chain.block(height).await,
            height => match self.latest().await?.height {
                latest if height <= latest => {
                    self.chain
                        .block(if height == 0 { latest } else { height })
                        .await
                }
                latest => Err(RpcError::internal(format!(
                    "height {height} must be less than or equal to the current blockchain height {latest}"
                ))),
            },
        }
    }

    /// That of the next block is known, too, and is the default.
    async fn consensus(&self) -> Result<(i64, Consensus), RpcError> {
        let latest = self.latest().await?;
        if [0, latest.height + 1].contains(&self.params.get(0, "height")?) {
            return Ok((
                latest.height + 1,
                self.genesis.consensus_after(&latest).into_owned(),
            ));
        }
        let header = &self.block().await?.block.header;
        Ok((header.height, self.genesis.consensus_of(header).clone()))
    }

    async fn blockchain(&self) -> Result<Value, RpcError> {
        let (status, _) = self.chain.status().await?;
        let (least, most) = (
            self.params.get::<i64>(0, "minHeight")?,
            self.params.get::<i64>(1, "maxHeight")?,
        );
        let last = if status.latest.is_genesis() {
            0
        } else {
            status.latest.height
        };
        let most = if most == 0 { last } else { most.min(last) };
        if least.min(most) < 0 {
            return Err(RpcError::internal("heights must be non-negative"));
        }
        if least.max(1) > most {
            return Err(RpcError::Internal(format!(
                "min height {least} can't be greater than max height {most}"
            )));
        }
        let heights = least.max(status.earliest.height).max(most - METAS_MAX + 1)..=most;
        let (mut blocks, mut metas) = (
            stream::iter(heights.rev())
                .map(|height| self.chain.bare_block(height))
                .buffered(BLOCKS_AT_ONCE),
            Vec::new(),
        );
        while let Some(block) = blocks.next().await {
            metas.push(render::meta(&block?, self.genesis));
        }
        Ok(json!({"last_height": last.to_string(), "block_metas": metas}))
    }

    /// `place` is that of the parameter `page`.
    async fn search(&self, of_blocks: bool, name: &str, place: usize) -> Result<Value, RpcError> {
        let (query, (skip, count)) = (
            self.params.get::<String>(0, "query")?,
            self.params.page(place)?,
        );
        Filter::parse(&query).map_err(RpcError::Params)?;
        let is_descending = match &*self.params.get::<String>(place + 2, "order_by")? {
            "" => of_blocks,
            order @ ("asc" | "desc") => order == "desc",
            _ => {
                return Err(RpcError::Params(
                    "order_by: expected asc or desc".to_owned(),
                ));
            }
        };
        let found = self
            .chain
            .search(Search {
                query,
                of_blocks,
                is_descending,
                skip,
                count,
            })
            .await?;
        check_page(skip, count, found.total)?;
        let (mut page, mut bytes) = (Vec::new(), 0);
        for (height, place) in found.places {
            let full = self.chain.block(height).await?;
            let one = if of_blocks {
                Some(render::block(&full.block, self.genesis))
            } else {
                render::tx(&full, place)
            };
            bytes += one.as_ref().map_or(0, |one| one.to_string().len());
            if bytes > PAGE_BYTES_MAX {
                return Err(RpcError::Internal(format!(
                    "the page exceeds {PAGE_BYTES_MAX} bytes; lower per_page"
                )));
            }
            page.extend(one);
        }
        Ok(json!({name: page, "total_count": found.total.to_string()}))
    }
}

fn check_page(skip: usize, count: usize, total: usize) -> Result<(), RpcError> {
    let (page, pages) = (skip / count + 1, total.div_ceil(count).max(1));
    if page > pages {
        return Err(RpcError::Internal(format!(
            "page should be within [1, {pages}] range, given {page}"
        )));
    }
    Ok(())
}
