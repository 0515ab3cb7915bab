//! The public paths of each crate. This module stops compiling if one of them moves or vanishes.
//!
//! Each list has entries `PARENT: NAME NAME …;`. Generic functions and the members of generic types
//! are missing, because Rust cannot name them without their arguments.

#![allow(
    unused_imports,
    elided_lifetimes_in_paths,
    reason = "only the names count"
)]

/// The items of modules, and the variants of enums.
macro_rules! items {
    ($($($parent:ident)::+: $($name:ident)+;)+) => {
        $(#[allow(clippy::unsafe_removed_from_name, reason = "each name is only imported")]
        use $($parent)::+::{$($name as _),+};)+
    };
}

/// The functions and constants of types.
macro_rules! functions {
    ($($parent:ty: $($name:ident)+;)+) => {
        const _: fn() = || { $($(let _ = <$parent>::$name;)+)+ };
    };
}

/// The fields of structs.
macro_rules! fields {
    ($($parent:ty: $($name:ident)+;)+) => {
        $(const _: fn(&$parent) = |value| { $(let _ = &value.$name;)+ };)+
    };
}

/// The methods and constants of traits.
macro_rules! methods {
    ($($parent:path: $($name:ident)+;)+) => {
        $(const _: () = { fn _name<T: $parent>() { $(let _ = <T as $parent>::$name;)+ } };)+
    };
}

mod adapters;
mod bench;
mod crypto;
mod engine;
mod net;
mod tests;
