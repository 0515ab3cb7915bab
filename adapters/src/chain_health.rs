//! What the probe and the metrics of a gateway say about an ABCI chain.

pub const STANDS_STILL: &str = "the chain stands still: too few applications are up with equal \
    results, or a block is long overdue; see `twostep status --dir NODE-DIR`";

#[derive(Clone, Copy, Debug)]
pub struct ChainHealth {
    pub height: i64,
    pub is_healthy: bool,
}
