//! What acceptors and learners make of each kind of bundle: the production code, and wrong rules.
//!
//! There are few kinds. So the production verifier and executor get each of them once, in each
//! generation of the owner's keys, and the model reads their verdicts from a table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use twostep_engine::message::batch::{Request, RequestKind};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{ClientId, Decree, NodeId, Seq, SessionId};
use twostep_sim::topology::{client_identity, verifier};

use super::scene::{HOSTILE, OWNER, ROTATIONS, Scene, bundle, cluster, id};

/// The owner's keys of all generations, and those of the hostile client.
pub const KEYS: [usize; 4] = [0, 1, 2, HOSTILE];
/// The id that the executor gives the owner's first keys once they are replaced.
const ALIAS: usize = 9;

/// The digested bytes of a bundle, without its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Names {
    pub header: usize,
    /// The same as `header` if it has no mark.
    pub marked: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Acceptor {
    Fab,
    Lean,
    /// Mode `lean`, for a bound value. It need not list the keys, which travel with the bundle.
    Bound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Built,
    /// Bundles have no mark, and a rotation only drops the sessions.
    DropSessions,
    /// The mark has the generation of the keys in place of their digest.
    Generation,
    /// Learners run a bundle for the client of its keys, whatever its header says.
    AnyHeader,
}

/// What a learner does with a request. Each client is named by its first keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Whose session an Open makes.
    pub opens: Option<usize>,
    /// The client in whose sessions a call runs, and the one that a follower reports.
    pub runs: Option<(usize, usize)>,
    /// Whose session a Close ends.
    pub closes: Option<usize>,
}

pub fn all_names() -> impl Iterator<Item = Names> {
    let headers = KEYS.into_iter().chain([ALIAS]);
    headers.flat_map(|header| KEYS.map(|marked| Names { header, marked }))
}

pub fn client_of(keys: usize) -> usize {
    if keys <= ROTATIONS { OWNER } else { keys }
}

impl Rule {
    /// Whether some correct acceptor votes for these bytes with the signature of these keys.
    pub fn accepts(self, acceptor: Acceptor, names: Names, signer: usize) -> bool {
        let Names { header, marked } = names;
        match self {
            Rule::Built | Rule::AnyHeader => ACCEPTED.contains(&(acceptor, names, signer)),
            // Acceptors that lag know the old keys, and the others remember them.
            Rule::DropSessions => marked == header && client_of(signer) == header,
            // Only the first keys can be checked against an id.
            Rule::Generation
                if acceptor == Acceptor::Bound && (1..=ROTATIONS).contains(&marked) =>
            {
                header == OWNER
            }
            Rule::Generation => signer == marked && client_of(marked) == header,
        }
    }

    pub fn verdict(self, generation: usize, names: Names) -> Verdict {
        let is_present = names.marked == generation || names.marked == HOSTILE;
        let client = match self {
            Rule::Built => return VERDICTS[&(generation, names)],
            Rule::DropSessions => Some(names.header),
            Rule::Generation | Rule::AnyHeader => is_present.then_some(client_of(names.marked)),
        };
        Verdict {
            opens: client,
            runs: client.map(|client| (client, names.header)),
            closes: client,
        }
    }
}

impl Names {
    fn ids(self) -> (ClientId, ClientId) {
        (id_of(self.header), id_of(self.marked))
    }
}

fn id_of(name: usize) -> ClientId {
    match name {
        ALIAS => ClientId(id(OWNER).0.map(|byte| !byte)),
        keys => id(keys),
    }
}

fn name_of(client: ClientId) -> usize {
    let mut names = KEYS.into_iter().chain([ALIAS]);
    names.find(|it| id_of(*it) == client).expect("a known id")
}

fn scene_of(generation: usize) -> Scene {
    let mut scene = Scene::new();
    assert!((1..=generation).all(|keys| scene.rotate(keys)));
    scene
}

/// An acceptor may have the list of any generation.
static ACCEPTED: LazyLock<BTreeSet<(Acceptor, Names, usize)>> = LazyLock::new(|| {
    let request = Request {
        kind: RequestKind::Open,
        session: SessionId::opening(Decree(1)),
        seq: Seq(1),
        operation: &[],
    };
    let mut accepted = BTreeSet::new();
    for (acceptor, model) in [
        (Acceptor::Fab, FaultModel::Fab),
        (Acceptor::Lean, FaultModel::Lean),
        (Acceptor::Bound, FaultModel::Lean),
    ] {
        let cluster = cluster(model);
        let verifiers = Vec::from_iter((0..=ROTATIONS).map(|generation| {
            let verifier = verifier(&cluster, NodeId(1));
            verifier.update(&scene_of(generation).list());
            verifier
        }));
        for (names, signer) in all_names().flat_map(|names| KEYS.map(|keys| (names, keys))) {
            let identity = client_identity(signer);
            let bundle = bundle(&cluster, names.ids(), Some(&identity), &request);
            let votes = verifiers.iter().any(|verifier| {
                let mut batch = match acceptor {
                    Acceptor::Bound => verifier.bound_batch(),
                    Acceptor::Fab | Acceptor::Lean => verifier.batch(),
                };
                batch.check(&bundle.view(), &bundle.digest());
                batch.finish().is_ok()
            });
            accepted.extend(votes.then_some((acceptor, names, signer)));
        }
    }
    accepted
});

static VERDICTS: LazyLock<BTreeMap<(usize, Names), Verdict>> = LazyLock::new(|| {
    let all = (0..=ROTATIONS).flat_map(|it| all_names().map(move |names| (it, names)));
    all.map(|(generation, names)| ((generation, names), try_out(generation, names)))
        .collect()
});

/// Orders each kind of request under these names, for a new session of each client.
fn try_out(generation: usize, names: Names) -> Verdict {
    let (mut scene, mut verdict) = (scene_of(generation), Verdict::default());
    let opened = scene.open(names.ids());
    for (client, keys) in [(OWNER, generation), (HOSTILE, HOSTILE)] {
        if opened.is_some_and(|session| scene.is_open(client, session)) {
            verdict.opens = Some(client);
        }
        let [called, closed] = [(); 2].map(|()| scene.open((id(client), id(keys))).unwrap());
        match scene.call(names.ids(), called) {
            (None, None) => {}
            (Some(ran), Some(reported)) if ran == id(client) => {
                assert_eq!(verdict.runs.replace((client, name_of(reported))), None);
            }
            other => panic!("a call of {names:?} in a session of {client} gives {other:?}"),
        }
        scene.order(names.ids(), RequestKind::Close, closed, &[]);
        if !scene.is_open(client, closed) || !scene.is_open(client, called) {
            assert_eq!(verdict.closes.replace(client), None);
        }
    }
    assert_eq!(opened.is_some(), verdict.opens.is_some(), "{names:?}");
    verdict
}

#[test]
fn a_rotation_drops_the_sessions_of_its_client_only() {
    let mut scene = Scene::new();
    let sessions = [OWNER, HOSTILE].map(|it| (it, scene.open((id(it), id(it))).unwrap()));
    assert!(scene.rotate(1));
    let are_open = sessions.map(|(client, it)| scene.is_open(client, it));
    assert_eq!(are_open, [false, true]);
}
