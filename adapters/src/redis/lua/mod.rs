//! Runs Lua 5.1 scripts on a thread of their own, so that a long one holds up no plain command.

mod bit;
mod cjson;
mod cmsgpack;
mod convert;
mod deadline;
mod interpreter;
mod packing;
mod patterns;

use std::sync::{Arc, OnceLock, mpsc};
use std::thread;

use tokio::sync::oneshot;

use self::interpreter::Interpreter;
pub use self::interpreter::{check_syntax, sha1_hex};
use super::evaluate::{self, Evaluated};
use super::reply::Reply;
use super::view::View;
use super::work::Work;

/// Lua, its patterns and the conversions of nested tables recurse, each to a bounded depth.
const STACK_BYTES: usize = 16 << 20;

type Task = (Vec<Arc<Work>>, View, oneshot::Sender<Evaluated>);

/// The thread begins with the first script, and ends with this.
#[derive(Default)]
pub struct Worker(OnceLock<mpsc::Sender<Task>>);

impl Worker {
    pub async fn evaluate(&self, works: Vec<Arc<Work>>, view: View) -> Result<Evaluated, Reply> {
        let (evaluated, done) = oneshot::channel();
        // Without a thread, the task is dropped.
        let _ = self.0.get_or_init(start).send((works, view, evaluated));
        done.await.map_err(|_| {
            Reply::error("not executed: the gateway's thread for scripts has failed; see its log")
        })
    }
}

fn start() -> mpsc::Sender<Task> {
    let (sender, tasks) = mpsc::channel::<Task>();
    let serve = move || match Interpreter::new() {
        Ok(lua) => {
            for (works, view, evaluated) in tasks {
                let _ = evaluated.send(evaluate::all(&works, view, |call, view| {
                    lua.run(call, view)
                }));
            }
        }
        Err(error) => tracing::error!("cannot start Lua: {error}"),
    };
    if let Err(error) = thread::Builder::new()
        .name("scripts".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(serve)
    {
        tracing::error!("cannot start the thread for scripts: {error}");
    }
    sender
}

#[cfg(test)]
mod tests;
