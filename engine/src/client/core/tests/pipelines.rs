//! A producer's calls keep their order, and its failures say what is known.

use super::*;
use crate::client::pipeline::{Fate, Pipeline};
use crate::execution::producers::wire::{Generation, ProducerAnswer, Refusal};

fn pipeline_of(client: &TestClient) -> Pipeline {
    Pipeline::new("tea", Generation([1; 16]), 0, Some(client.session), 0)
}

fn send(client: &mut TestClient, pipeline: &mut Pipeline) {
    client.now = client.now.max(client.core.gathers_until());
    pipeline.push(b"cup");
    pipeline.turn(&mut client.core, client.now);
    assert_eq!(client.flush().len(), 2, "a head and its member");
}

#[test]
fn the_oldest_batch_is_hurried_first() {
    let mut client = TestClient::open();
    let mut pipeline = pipeline_of(&client);
    let slow = Duration::from_secs(1);
    (0..50).for_each(|_| client.core.retry_time.answered(slow));
    send(&mut client, &mut pipeline);
    send(&mut client, &mut pipeline);
    send(&mut client, &mut pipeline);
    client.now = client.now + client.core.tuning.retry * 5 / 2;
    assert_eq!(
        Vec::from_iter(client.flush().iter().map(|one| one.seq)),
        [1, 1]
    );
    assert_eq!(client.core.retry_time.timeouts(), 0);
}

#[test]
fn a_fence_proves_nothing_of_a_batch_without_an_answer() {
    let mut client = TestClient::open();
    let mut pipeline = pipeline_of(&client);
    send(&mut client, &mut pipeline);
    send(&mut client, &mut pipeline);
    let mut fenced = Vec::new();
    ProducerAnswer::Refused(Refusal::Fenced).write(100, &mut fenced);
    pipeline.on_done(
        1,
        CallOutcome::Committed {
            decree: Decree(9),
            reply: Some(&fenced),
        },
    );
    assert_eq!(pipeline.take_settled(), None);
    pipeline.on_done(
        0,
        CallOutcome::Unknown {
            session: SESSION,
            seq: Seq(1),
        },
    );
    let fates = std::iter::from_fn(|| pipeline.take_settled()).map(|one| one.fate);
    assert_eq!(
        Vec::from_iter(fates),
        [Fate::FencedInDoubt, Fate::Never(Refusal::Fenced)]
    );
}
