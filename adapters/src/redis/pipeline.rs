//! The commands of one connection that have arrived and wait for their execution.

use std::collections::VecDeque;
use std::sync::Arc;

use twostep_engine::store::key_value::transaction::TYPED_MARK;

use super::optimistic::{Failure, Optimist, WORKS_MAX};
use super::plan::{Plan, Shape};
use super::reply::Reply;
use super::work::Work;

const WAITING_MAX: usize = 4096;

#[derive(Default)]
pub struct Pipeline {
    works: VecDeque<Arc<Work>>,
    pub bytes: usize,
}

impl Pipeline {
    pub fn push(&mut self, work: Work) {
        self.bytes += work.bytes();
        self.works.push_back(Arc::new(work));
    }

    pub fn is_empty(&self) -> bool {
        self.works.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.works.len() >= WAITING_MAX
    }

    /// Executes the first commands, at least one, and returns their replies.
    pub async fn execute_some(&mut self, optimist: &Arc<Optimist>) -> Vec<Reply> {
        let plans: Vec<_> = self.works.iter().map_while(|work| work.plan()).collect();
        let mut replies = match plans[..] {
            [] => Vec::new(),
            _ => optimist.store.execute_some(&plans).await,
        };
        if replies.is_empty() {
            // Idle connections do not pay for this large future.
            replies = Box::pin(self.compute(optimist)).await;
        }
        self.bytes -= self
            .works
            .drain(..replies.len())
            .map(|work| work.bytes())
            .sum::<usize>();
        if self.is_empty() {
            *self = Pipeline::default();
        }
        replies
    }

    /// For commands that the store cannot execute, or whose reply is long.
    async fn compute(&self, optimist: &Arc<Optimist>) -> Vec<Reply> {
        if let Some(Plan {
            shape: Shape::Get(key),
            ..
        }) = self.works[0].plan()
        {
            return vec![match optimist.store.get(key).await {
                Ok(Some(value)) if value.starts_with(TYPED_MARK) => Reply::wrong_type(),
                Ok(value) => value.map_or(Reply::Null, Reply::Bulk),
                Err(error) => error,
            }];
        }
        let computed = self
            .works
            .iter()
            .take(WORKS_MAX)
            .take_while(|work| work.plan().is_none());
        let mut count = computed.count().max(1);
        loop {
            match optimist
                .execute(self.works.range(..count).cloned().collect(), &[])
                .await
            {
                Ok(replies) => return replies,
                Err(Failure::Exceeded(_)) if count > 1 => count /= 2,
                Err(failure) => return vec![failure.into(); count],
            }
        }
    }
}
