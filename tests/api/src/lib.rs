//! The Rust API of the releases since 0.3. Nothing here runs: the crate stops compiling if a released item changes.
//!
//! `record.py` wrote each `release-*/` from its rustdoc output, one file per crate. Never edit those files to make
//! them compile, except to follow a change in openraft's own types. They omit test tooling, and the contents of
//! generated protobuf code, which the descriptor sets pin.
//!
//! - From 0.5, they pin all that `docs/using/rust.md` promises: paths, signatures, field types, struct literals,
//!   exhaustive matches, trait implementations, the required members of traits, and that non-generic futures are `Send`.
//!   A field of an internal type has the type `_`.
//! - Those of 0.3 and 0.4 name every export, but pin the types of only seven crates. `promise.py` reads them to tell
//!   promised exports from internal ones.
//!
//! All pins are unreachable, so the compiler checks them and generates no code.

#![allow(unused, irrefutable_let_patterns, clippy::all, reason = "generated, and checked by the compiler alone")]
#![cfg_attr(clippy, allow(deprecated, reason = "uses the released types"))]

mod settings;

/// Names a type's methods and constants.
macro_rules! members {
    ($type:ty: $($name:ident),*) => { $(let _ = <$type>::$name;)* };
}

/// Names a struct's fields, or an enum's variants and their fields. Additions are allowed.
macro_rules! named {
    ($value:expr, $type:ident { $($field:tt),* }) => { $(let _ = &$value.$field;)* };
    ($value:expr, $type:ident: $($variant:ident $({ $($field:tt),* })?),*) => {
        matches!($value, $($type::$variant $({ $($field: _,)* .. })?)|*)
    };
}

/// Like `named!`, with the fields' types. Additions are allowed only after `; ..` or `; _`. A pattern without `..`
/// compiles exactly when a literal with the same fields does.
macro_rules! typed {
    ($value:expr, $type:ident { $($field:tt: $field_type:ty),* $(; $rest:tt)? }) => {
        let $type { $($field: _,)* $($rest)? } = $value;
        $(let _: *const $field_type = &raw const (&$value).$field;)*
    };
    ($value:expr, $type:ident:
        $($variant:ident $({ $($field:tt: $field_type:ty),* $(; $rest:tt)? })?),* $(; $other:tt)?
    ) => {
        match $value {
            $($type::$variant $({ $($field: _,)* $($rest)? })? => {
                $($(if let $type::$variant { $field: field, .. } = &$value { let _: *const $field_type = field; })*)?
            })*
            $($other => {})?
        }
    };
}

macro_rules! implements {
    ($type:ty: $($trait:path),*) => {{ fn f() where $($type: $trait),* {} }};
}

/// Requires two types to be identical.
macro_rules! same {
    ($left:ty, $right:ty) => {
        let _: std::marker::PhantomData<*mut $left> = std::marker::PhantomData::<*mut $right>;
    };
}

fn any<T>() -> T {
    unreachable!("never called")
}

fn send<T: Send>(future: T) -> T {
    future
}

macro_rules! release {
    ($version:literal: $($name:ident)*) => {
        $(const _: fn() = || include!(concat!("../release-", $version, "/", stringify!($name), ".rs"));)*
    };
}

release! {
    "0.3":
    backup bench ca catalog client coordinator fsm hlc journal keys kv migrator mvcc oracle planner raftgroup
    raftlog rafttypes records recovery seams server tls transport wire
}

release! {
    "0.4":
    adapter aws awsclient backup bench ca catalog client config coordinator datadir dynamodb dynamotypes etcd etcdtypes
    front fsm hlc journal keys kv lua metrics migrator mvcc oracle planner raftgroup raftlog rafttypes records recovery
    redis report resp seams server socket sqs tls transport txn wire
}

release! {
    "0.5":
    adapter aws awsclient backup bench ca catalog client config coordinator datadir dynamodb dynamotypes etcd etcdtypes
    front fsm hlc journal keys kv lua metrics migrator mvcc oracle planner raftgroup raftlog rafttypes records recovery
    redis report resp seams server socket sqs tls transport txn wire
}

release! {
    "0.6":
    adapter aws awsclient backup bench ca catalog client config coordinator datadir dynamodb dynamotypes etcd etcdtypes
    front fsm hlc journal keys kv lua metrics migrator mvcc oracle planner raftgroup raftlog rafttypes records recovery
    redis report resp seams server socket sqs tls transport txn wire
}
