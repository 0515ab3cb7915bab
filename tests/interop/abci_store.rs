//! An ABCI application for tests and measurements: `abci-store PORT`. It stores `key=value` in memory,
//! and makes a snapshot every ten blocks.
//!
//! | transaction | effect |
//! |---|---|
//! | `fatal` | ends the process |
//! | `held=1` | holds FinalizeBlock up while the folder of the process has the file `held` |
//! | `omit` | is left out by PrepareProposal |
//! | `poison` | ends the process in ProcessProposal |
//! | `reject` | makes ProcessProposal reject the block |
//! | `upgrade` | fails with an exception, unless the process started in a folder with the file `upgraded` |
//! | `diverge=PID` | changes the `app_hash` of this process |
//! | `dismiss` | removes the first validator |

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use std::{env, process, thread};

use prost::Message;
use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};
use tendermint_proto::v0_38::abci::request::Value as Ask;
use tendermint_proto::v0_38::abci::response::Value as Answer;
use tendermint_proto::v0_38::abci::{
    self, ExecTxResult, Request, Response, Snapshot, ValidatorUpdate,
};

const ACCEPT: i32 = 1;
const REJECT: i32 = 2;
const CHUNKS: u32 = 3;

#[derive(Default, Serialize, Deserialize)]
struct State {
    height: i64,
    hash: [u8; 32],
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
}

#[derive(Default)]
struct Store {
    divergence: Bytes,
    is_upgraded: bool,
    /// A real application would still hold the changes of the block that failed.
    has_failed: bool,
    validators: Vec<ValidatorUpdate>,
    state: State,
    /// The transactions and the hash of the block that waits for Commit.
    pending: (Vec<Bytes>, [u8; 32]),
    snapshot: Option<Snapshot>,
    image: Vec<u8>,
}

impl Store {
    fn answer(&mut self, request: Ask) -> Answer {
        match request {
            Ask::Flush(_) => Answer::Flush(Default::default()),
            Ask::Info(_) => Answer::Info(abci::ResponseInfo {
                last_block_height: self.state.height,
                last_block_app_hash: self.state.hash.to_vec().into(),
                ..Default::default()
            }),
            Ask::InitChain(chain) => {
                self.validators = chain.validators;
                Answer::InitChain(Default::default())
            }
            Ask::Query(query) => Answer::Query(abci::ResponseQuery {
                value: self
                    .state
                    .entries
                    .get(&query.data[..])
                    .cloned()
                    .unwrap_or_default()
                    .into(),
                height: self.state.height,
                ..Default::default()
            }),
            Ask::CheckTx(_) => Answer::CheckTx(Default::default()),
            Ask::FinalizeBlock(block)
                if !self.is_upgraded && block.txs.iter().any(|tx| tx == "upgrade") =>
            {
                assert!(!self.has_failed, "a block again, without a restart");
                self.has_failed = true;
                let error = "upgrade needed".to_owned();
                Answer::Exception(abci::ResponseException { error })
            }
            Ask::FinalizeBlock(block) => {
                while block.txs.iter().any(|tx| tx == "held=1") && Path::new("held").exists() {
                    thread::sleep(Duration::from_millis(10));
                }
                Answer::FinalizeBlock(self.finalize(block))
            }
            Ask::Commit(_) => {
                self.commit();
                Answer::Commit(Default::default())
            }
            Ask::ListSnapshots(_) => Answer::ListSnapshots(abci::ResponseListSnapshots {
                snapshots: Vec::from_iter(self.snapshot.clone()),
            }),
            Ask::LoadSnapshotChunk(load) => {
                let chunk = self
                    .image
                    .chunks(self.image.len().div_ceil(CHUNKS as usize))
                    .nth(load.chunk as usize);
                Answer::LoadSnapshotChunk(abci::ResponseLoadSnapshotChunk {
                    chunk: chunk.unwrap_or_default().to_vec().into(),
                })
            }
            Ask::OfferSnapshot(_) => {
                self.image.clear();
                Answer::OfferSnapshot(abci::ResponseOfferSnapshot { result: ACCEPT })
            }
            Ask::ApplySnapshotChunk(apply) => {
                self.image.extend(apply.chunk);
                if apply.index + 1 == CHUNKS {
                    self.state = postcard::from_bytes(&self.image).expect("a whole snapshot");
                }
                Answer::ApplySnapshotChunk(abci::ResponseApplySnapshotChunk {
                    result: ACCEPT,
                    ..Default::default()
                })
            }
            Ask::PrepareProposal(mut offer) => {
                offer.txs.retain(|tx| tx != "omit");
                Answer::PrepareProposal(abci::ResponsePrepareProposal { txs: offer.txs })
            }
            Ask::ProcessProposal(block) => {
                let has = |wanted| block.txs.iter().any(|tx| tx == wanted);
                if has("poison") {
                    process::exit(1);
                }
                let status = if has("reject") { REJECT } else { ACCEPT };
                Answer::ProcessProposal(abci::ResponseProcessProposal { status })
            }
            other => panic!("a node never sends {other:?}"),
        }
    }

    fn finalize(&mut self, block: abci::RequestFinalizeBlock) -> abci::ResponseFinalizeBlock {
        assert_eq!(block.height, self.state.height + 1);
        let has = |wanted: &[u8]| block.txs.iter().any(|tx| tx == wanted);
        if has(b"fatal") {
            process::exit(1);
        }
        let mut hash: [u8; 32] = blake3::keyed_hash(&self.state.hash, &block.txs.concat()).into();
        hash[0] ^= u8::from(has(&self.divergence));
        let dismissed = self.validators.first().filter(|_| has(b"dismiss"));
        let response = abci::ResponseFinalizeBlock {
            tx_results: vec![ExecTxResult::default(); block.txs.len()],
            validator_updates: Vec::from_iter(dismissed.map(|one| ValidatorUpdate {
                power: 0,
                ..one.clone()
            })),
            app_hash: hash.to_vec().into(),
            ..Default::default()
        };
        self.pending = (block.txs, hash);
        response
    }

    fn commit(&mut self) {
        let (txs, hash) = std::mem::take(&mut self.pending);
        for tx in txs {
            let mut parts = tx.splitn(2, |byte| *byte == b'=').map(<[u8]>::to_vec);
            self.state.entries.insert(
                parts.next().unwrap_or_default(),
                parts.next().unwrap_or_default(),
            );
        }
        (self.state.height, self.state.hash) = (self.state.height + 1, hash);
        if self.state.height % 10 == 0 {
            self.image = postcard::to_vec(&self.state).expect("a state has an image");
            self.snapshot = Some(Snapshot {
                height: self.state.height.cast_unsigned(),
                chunks: CHUNKS,
                ..Snapshot::default()
            });
        }
    }
}

fn serve(mut stream: &TcpStream, store: &Mutex<Store>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let (mut varint, mut byte) = (Vec::new(), [0x80]);
        while byte[0] >= 0x80 {
            reader.read_exact(&mut byte)?;
            varint.extend(byte);
        }
        let mut frame =
            vec![0; prost::decode_length_delimiter(&varint[..]).map_err(io::Error::other)?];
        reader.read_exact(&mut frame)?;
        let request = Request::decode(Bytes::from(frame)).map_err(io::Error::other)?;
        let value = request
            .value
            .map(|request| store.lock().expect("no thread panicked").answer(request));
        stream.write_all(&Response { value }.encode_length_delimited_to_vec())?;
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let port: u16 = env::args()
        .nth(1)
        .ok_or("usage: abci-store PORT")?
        .parse()?;
    let store = &Mutex::new(Store {
        divergence: format!("diverge={}", process::id()).into(),
        is_upgraded: Path::new("upgraded").exists(),
        ..Store::default()
    });
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            scope.spawn(move || serve(&stream, store));
        }
    });
    Ok(())
}
