//! Work that outlives the future that began it, so that the next call continues it.
//!
//! The caller polls the work itself. Once it has dropped its future, a task of the runtime takes
//! over: work that nobody polls could hold permits and locks of the client that other calls need.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::disk::lock;

/// At most one piece of work. Dropping this drops the work at once.
pub(super) struct Resumable<T> {
    state: Arc<Mutex<State<T>>>,
    task: Option<JoinHandle<()>>,
}

struct State<T> {
    work: MaybeDone<BoxFuture<'static, T>>,
    /// The task must not poll meanwhile, because the work wakes only the last one that has polled it.
    has_caller: bool,
    task_waker: Option<Waker>,
}

/// Hands unfinished work to the task when it drops.
struct Caller<'a, T: Send + 'static>(&'a mut Resumable<T>);

impl<T: Send + 'static> Resumable<T> {
    /// Whether work has begun whose result nobody has taken.
    pub fn is_begun(&self) -> bool {
        !matches!(lock(&self.state).work, MaybeDone::Gone)
    }

    /// Finishes the work of a dropped call. If there is none, it does `work`.
    pub async fn resume_or(&mut self, work: impl Future<Output = T> + Send + 'static) -> T {
        if !self.is_begun() {
            lock(&self.state).work = MaybeDone::Future(work.boxed());
        }
        self.resume().await.expect("the work has begun")
    }

    /// Finishes the work of a dropped call, if there is any.
    pub async fn resume(&mut self) -> Option<T> {
        let caller = Caller(self);
        poll_fn(|context| lock(&caller.0.state).poll_as_caller(context)).await
    }

    pub fn cancel(&mut self) {
        lock(&self.state).work = MaybeDone::Gone;
    }
}

impl<T> State<T> {
    fn is_running(&self) -> bool {
        matches!(self.work, MaybeDone::Future(_))
    }

    fn poll_as_caller(&mut self, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.has_caller = true;
        if self.is_running() {
            ready!(self.work.poll_unpin(context));
        }
        Poll::Ready(Pin::new(&mut self.work).take_output())
    }

    /// The task stays for later work, until it is aborted.
    fn poll_as_task(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.task_waker = Some(context.waker().clone());
        if !self.has_caller && self.is_running() {
            ready!(self.work.poll_unpin(context));
        }
        Poll::Pending
    }
}

impl<T: Send + 'static> Drop for Caller<'_, T> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.has_caller = false;
        if !state.is_running() {
            return;
        }
        let task_waker = state.task_waker.take();
        drop(state);
        if self.0.task.as_ref().is_some_and(|task| !task.is_finished()) {
            task_waker.into_iter().for_each(Waker::wake);
        } else if let Ok(runtime) = Handle::try_current() {
            let state = Arc::clone(&self.0.state);
            let task = poll_fn(move |context| lock(&state).poll_as_task(context));
            self.0.task = Some(runtime.spawn(task));
        }
    }
}

impl<T> Drop for Resumable<T> {
    fn drop(&mut self) {
        lock(&self.state).work = MaybeDone::Gone;
        self.task.iter().for_each(JoinHandle::abort);
    }
}

impl<T> Default for Resumable<T> {
    fn default() -> Self {
        let state = State {
            work: MaybeDone::Gone,
            has_caller: false,
            task_waker: None,
        };
        Resumable {
            state: Arc::new(Mutex::new(state)),
            task: None,
        }
    }
}

impl<T> fmt::Debug for Resumable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resumable").finish_non_exhaustive()
    }
}
