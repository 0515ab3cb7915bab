//! When the script of this thread must end. Our libraries look at it for each value, because they take no steps.

use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub fn begin(time: Duration) {
    DEADLINE.set(Some(Instant::now() + time));
}

pub fn check() -> mlua::Result<()> {
    match DEADLINE.get() {
        Some(deadline) if Instant::now() > deadline => {
            Err(mlua::Error::runtime("the script was stopped"))
        }
        _ => Ok(()),
    }
}
