//! What releases offer to programs is still there (docs/upgrading.md).
//!
//! The lists only grow. `tests/interop/test_released.py` has those of routes, files and JSON.

mod commands;
mod paths;

const _: fn() = || {
    fn is_shared<T: Send + Sync>() {}
    is_shared::<twostep_engine::store::key_value::DiskKeyValue>();
    is_shared::<twostep_engine::journal::Recorder>();
};
