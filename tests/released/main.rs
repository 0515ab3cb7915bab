//! What release 0.1.0 offers to programs is still there (docs/upgrading.md).
//!
//! The lists only grow. `tests/interop/test_released.py` has those of routes, files and JSON.

mod commands;
mod paths;
