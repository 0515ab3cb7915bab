//! The rules of a group, without a clock or a socket. A waiter is the name of its member.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError::{self, *};
use proptest::prelude::*;

use super::group::{Group, Join, MemberId, Profile, Reply, State, Success};

const SESSION_S: u64 = 10;
const REBALANCE_S: u64 = 60;

#[derive(Default)]
struct Scene {
    group: Group<String>,
    now: Duration,
}

fn join_of(id: MemberId, protocols: &[&str]) -> Join {
    Join {
        id,
        protocol_type: "consumer".to_owned(),
        profile: Profile {
            client_id: String::new(),
            host: String::new(),
            session: Duration::from_secs(SESSION_S),
            rebalance: Duration::from_secs(REBALANCE_S),
            protocols: Vec::from_iter(protocols.iter().map(|it| ((*it).to_owned(), Bytes::new()))),
        },
    }
}

impl Scene {
    /// `a` leads generation 1 alone.
    fn stable() -> Scene {
        let mut scene = Scene::default();
        scene.join("a");
        scene.pass(1);
        assert!(scene.sync("a", 1, "a"));
        scene.group.on_fenced(("a", 1), Ok(()), scene.now);
        assert_eq!(scene.answers(), ["a joined 1", "a owns"]);
        scene
    }

    fn join(&mut self, name: &str) {
        let id = match self.group.members.contains_key(name) {
            true => MemberId::Known(name.to_owned()),
            false => MemberId::New(name.to_owned()),
        };
        self.group
            .join(join_of(id, &["range"]), name.to_owned(), self.now);
    }

    fn sync(&mut self, name: &str, generation: i32, owner: &str) -> bool {
        let assignments = vec![(owner.to_owned(), Bytes::from_static(b"all"))];
        (self.group).sync((name, generation), assignments, name.to_owned(), self.now)
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.group.on_tick(self.now);
    }

    fn commit(&mut self, name: &str, generation: i32) -> Result<(), ResponseError> {
        self.group.check_commit(name, generation, self.now)
    }

    fn answers(&mut self) -> Vec<String> {
        let words = |(name, reply): (String, Reply)| match reply {
            Ok(Success::Joined(it)) => format!("{name} joined {}", it.generation),
            Ok(Success::Assigned(it)) if it.is_empty() => format!("{name} idles"),
            Ok(Success::Assigned(_)) => format!("{name} owns"),
            Err(error) => format!("{name} {error:?}"),
        };
        self.group.answers.drain(..).map(words).collect()
    }
}

#[test]
fn a_member_commits_until_the_next_generation_which_gets_its_assignments_only_after_the_fence() {
    let mut scene = Scene::stable();
    assert_eq!(scene.commit("", -1), Err(UnknownMemberId));
    scene.join("b");
    assert_eq!(
        scene.group.heartbeat("a", 1, scene.now),
        Err(RebalanceInProgress)
    );
    assert_eq!(scene.commit("a", 1), Ok(()));
    scene.join("a");
    assert_eq!(scene.answers(), ["a joined 2", "b joined 2"]);
    assert_eq!(scene.commit("a", 1), Err(IllegalGeneration));
    assert_eq!(scene.commit("a", 2), Err(RebalanceInProgress));
    assert!(!scene.sync("b", 2, "a") && scene.sync("a", 2, "b"));
    scene.group.on_fenced(("a", 1), Ok(()), scene.now);
    assert!(scene.answers().is_empty());
    scene.group.on_fenced(("a", 2), Ok(()), scene.now);
    assert_eq!(scene.answers(), ["a idles", "b owns"]);
    assert_eq!(scene.commit("b", 2), Ok(()));
}

#[test]
fn a_silent_member_goes_after_its_session_and_one_that_only_beats_after_the_rebalance() {
    let mut scene = Scene::stable();
    scene.join("b");
    scene.pass(SESSION_S - 1);
    assert!(scene.answers().is_empty());
    scene.pass(1);
    assert_eq!(scene.answers(), ["b joined 2"]);
    assert_eq!(scene.commit("a", 1), Err(UnknownMemberId));
    scene.join("c");
    for _ in 0..REBALANCE_S {
        assert!(scene.answers().is_empty());
        let _ = scene.group.heartbeat("b", 2, scene.now);
        scene.pass(1);
    }
    assert_eq!(scene.answers(), ["c joined 3"]);
}

#[test]
fn a_leader_that_never_syncs_or_a_failed_fence_begins_a_rebalance() {
    let mut scene = Scene::stable();
    scene.join("b");
    scene.join("a");
    scene.sync("b", 2, "");
    scene.answers();
    for _ in 0..REBALANCE_S {
        let _ = scene.group.heartbeat("a", 2, scene.now);
        scene.pass(1);
    }
    assert_eq!(scene.answers(), ["b RebalanceInProgress"]);
    scene.join("b");
    assert!(scene.sync("b", 3, "b"));
    (scene.group).on_fenced(("b", 3), Err(CoordinatorNotAvailable), scene.now);
    assert_eq!(scene.answers(), ["b joined 3", "b CoordinatorNotAvailable"]);
    assert_eq!(
        scene.group.heartbeat("b", 3, scene.now),
        Err(RebalanceInProgress)
    );
}

#[test]
fn the_first_generation_of_an_empty_group_begins_a_second_after_its_last_member_has_joined() {
    let mut scene = Scene::default();
    scene.join("a");
    scene.now += Duration::from_secs(1);
    scene.join("b");
    scene.pass(0);
    assert!(scene.answers().is_empty());
    scene.pass(1);
    assert_eq!(scene.answers(), ["a joined 1", "b joined 1"]);
}

#[test]
fn after_a_final_refusal_of_the_fence_members_must_join_as_new_ones() {
    let mut scene = Scene::default();
    scene.join("a");
    scene.pass(1);
    assert!(scene.sync("a", 1, "a"));
    let refused = Err(ResponseError::InvalidGroupId);
    scene.group.on_fenced(("a", 1), refused, scene.now);
    assert_eq!(scene.answers(), ["a joined 1", "a InvalidGroupId"]);
    assert_eq!(
        scene.group.heartbeat("a", 1, scene.now),
        Err(UnknownMemberId)
    );
}

#[test]
fn a_promised_id_holds_for_one_session_and_members_need_a_common_protocol() {
    let mut scene = Scene::default();
    let join = |scene: &mut Scene, id, protocols: &[&str]| {
        (scene.group).join(join_of(id, protocols), "x".to_owned(), scene.now);
        scene.answers()
    };
    let promised = |id: &str| MemberId::Promised(id.to_owned());
    let known = |id: &str| MemberId::Known(id.to_owned());
    assert_eq!(
        join(&mut scene, promised("lost"), &["a"]),
        ["x MemberIdRequired"]
    );
    scene.pass(SESSION_S);
    assert!(scene.group.is_unused());
    assert_eq!(
        join(&mut scene, known("lost"), &["a"]),
        ["x UnknownMemberId"]
    );
    join(&mut scene, promised("1"), &["a", "b"]);
    join(&mut scene, known("1"), &["a", "b"]);
    scene.pass(1);
    assert_eq!(scene.answers(), ["x joined 1"]);
    assert_eq!(
        join(&mut scene, promised("2"), &["c"]),
        ["x InconsistentGroupProtocol"]
    );
    join(&mut scene, MemberId::New("2".to_owned()), &["c", "b"]);
    join(&mut scene, known("1"), &["a", "b"]);
    assert_eq!(scene.group.protocol, "b");
}

proptest! {
    /// The judge knows only the answers. Each step has a kind, a member, and how outdated its generation is.
    #[test]
    fn only_the_newest_generation_commits_and_each_request_gets_one_answer(
        steps in prop::collection::vec((0..9_u8, 0..3_usize, 0..8_i32), 1..120),
    ) {
        let mut scene = Scene::default();
        let mut newest = 0;
        let mut fenced = 0;
        let mut unanswered = 0_usize;
        let mut fences = Vec::new();
        let mut owners = BTreeMap::new();
        for (kind, member, age) in steps {
            let name = ["a", "b", "c"][member];
            let generation = newest - age / 7;
            unanswered += usize::from(kind < 4);
            match kind {
                0 | 1 => scene.join(name),
                2 | 3 => fences.extend(scene.sync(name, generation, name).then_some((name, generation))),
                4 | 5 if !fences.is_empty() => {
                    let fence = fences.remove(member % fences.len());
                    let outcome = if age == 0 { Err(CoordinatorNotAvailable) } else { Ok(()) };
                    fenced = fenced.max(outcome.map_or(0, |()| fence.1));
                    scene.group.on_fenced(fence, outcome, scene.now);
                }
                6 if age < 2 => drop(scene.group.leave(name, scene.now)),
                7 => scene.pass(u64::from(age.unsigned_abs()) * 2),
                _ if generation >= 0 && scene.commit(name, generation).is_ok() => prop_assert_eq!(generation, newest),
                _ => {}
            }
            for (name, reply) in scene.group.answers.drain(..) {
                unanswered -= 1;
                match reply {
                    Ok(Success::Joined(it)) => {
                        prop_assert!(it.generation >= newest);
                        newest = it.generation;
                    }
                    Ok(Success::Assigned(it)) if !it.is_empty() => {
                        prop_assert_eq!(fenced, newest);
                        prop_assert_eq!(&*owners.entry(newest).or_insert(name.clone()), &name);
                    }
                    _ => {}
                }
            }
        }
        for fence in fences {
            scene.group.on_fenced(fence, Ok(()), scene.now);
        }
        (0..4).for_each(|_| scene.pass(REBALANCE_S));
        prop_assert_eq!(scene.group.answers.len(), unanswered);
        prop_assert!(scene.group.is_unused() && scene.group.state == State::Empty);
    }
}
