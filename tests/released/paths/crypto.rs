//! The public names of `twostep-crypto` in release 0.1.0.

items! {
    twostep_crypto: BadHex BadKey BadParty BadSignature BadTag Cipher ClientId ClusterId Context
        Digest EphemeralKey EphemeralKeys Epoch Hasher Identity KeyError LinkKeys MacKey NodeId
        PROTOCOL_VERSION Party PublicIdentity Scope Signable Signature Signed SigningKey SplitMix
        Tag Verified VerifyingKey WeakKey authenticator_key digest_unscoped link_keys
        remember_signatures seal_key verify_batch;
    twostep_crypto::BadHex: Length Character;
    twostep_crypto::BadKey: Hex NotAKey Weak;
    twostep_crypto::BadParty: Kind Padding;
    twostep_crypto::Context: Value Bundle Chain Results Reply Replies State Configuration Client
        Snapshot Shard LinkKey AuthenticatorKey Vote Report Checkpoint Request Hello SigningSeed
        AgreementSeed HandOver SealKey Plan Endorsement Voucher Verdict Tentative Change Clients
        NextSeed Renewal Announcement;
    twostep_crypto::KeyError: Random Exists Missing Io NotAFile OpenToOthers Content;
    twostep_crypto::Party: Node Client;
    twostep_crypto::WeakKey: SmallOrder OwnIdentity;
}

functions! {
    twostep_crypto::Cipher: encrypt decrypt;
    twostep_crypto::Context: ALL name;
    twostep_crypto::Digest: ZERO as_bytes;
    twostep_crypto::EphemeralKey: public ciphers;
    twostep_crypto::EphemeralKeys: from_seed draw;
    twostep_crypto::Hasher: update finish;
    twostep_crypto::Identity: generate from_seed renewed public signing save replace load;
    twostep_crypto::MacKey: from_bytes tag hasher verify;
    twostep_crypto::Party: ENCODED_BYTES encode decode node client;
    twostep_crypto::PublicIdentity: to_bytes from_bytes can_agree client_id;
    twostep_crypto::Scope: new cluster epoch hasher digest;
    twostep_crypto::SigningKey: from_seed verifying_key;
    twostep_crypto::SplitMix: next_u64 below chance duration_up_to;
    twostep_crypto::VerifyingKey: from_bytes as_bytes;
}

fields! {
    twostep_crypto::BadSignature: signer context;
    twostep_crypto::LinkKeys: send receive;
    twostep_crypto::PublicIdentity: sign agree;
}

methods! {
    twostep_crypto::Signable: CONTEXT write_signable;
}
