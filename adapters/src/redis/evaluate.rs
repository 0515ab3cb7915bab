//! Runs works on a [`View`], one after the other.

use std::sync::Arc;

use super::computed;
use super::reply::Reply;
use super::view::{View, too_large};
use super::work::{Call, Work};

/// The view afterwards, and a reply for each work, or the bound that one of them has exceeded.
pub type Evaluated = (View, Result<Vec<Reply>, Reply>);

pub fn all(
    works: &[Arc<Work>],
    mut view: View,
    script: impl Fn(&Call, &mut View) -> Result<Reply, Reply>,
) -> Evaluated {
    view.rewind();
    let replies = works.iter().map(|work| {
        let reply = match &**work {
            Work::Script(call) => script(call, &mut view)?,
            work => command(work, &mut view),
        };
        view.add_reply(&reply);
        if view.is_too_large() {
            Err(too_large())
        } else {
            Ok(reply)
        }
    });
    let replies = replies.collect();
    view.close_all();
    (view, replies)
}

pub fn command(work: &Work, view: &mut View) -> Reply {
    let (Ok(reply) | Err(reply)) = match work {
        Work::Steps(plan) => view.execute(plan),
        Work::Computed(name, arguments) => computed::execute(name, arguments, view),
        Work::Script(_) => Err(Reply::error("a script cannot run another one")),
    };
    reply
}
