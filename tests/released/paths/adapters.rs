//! The public names of `twostep-adapters` in release 0.1.0.

#[cfg(feature = "abci")]
items! {
    twostep_adapters::abci: AbciMachine AbciOptions OptionsError;
    twostep_adapters::abci::OptionsError: Address AppState;
}

#[cfg(feature = "abci")]
functions! {
    twostep_adapters::abci::AbciMachine: open;
    twostep_adapters::abci::AbciOptions: of;
}

#[cfg(feature = "s3")]
items! {
    twostep_adapters::objects: ObjectMemory;
}

#[cfg(feature = "s3")]
functions! {
    twostep_adapters::objects::ObjectMemory: s3;
}

#[cfg(feature = "redis")]
items! {
    twostep_adapters::redis: serve;
}

#[cfg(feature = "abci")]
items! {
    twostep_adapters::rpc: serve;
}
