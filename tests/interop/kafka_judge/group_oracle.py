"""The group's offset is true, and a member that has lost the partition cannot move it.

A commit that failed or got no answer is in doubt, because the library may have sent it several
times. It can take effect late, but not after a later tenure has committed.
"""

import math
from collections import defaultdict
from dataclasses import dataclass

from .history import (
    Assigned,
    CommitBegan,
    CommitEnded,
    History,
    Read,
    SawCommit,
    Violations,
)
from .log import Log


@dataclass
class Commit:
    tag: str
    offset: int
    tenure: float
    began: float
    called: float = -math.inf
    acked: float = math.inf
    # The first time at which a client knew that the commit had taken effect.
    known: float = math.inf


class Commits:
    def __init__(self, history: History) -> None:
        self.restore = history.restore
        self.by_tag = {one.tag: Commit(one.tag, one.offset, one.tenure, one.at) for one in history.of(CommitBegan)}
        for end in history.of(CommitEnded):
            commit = self.by_tag[end.tag]
            commit.called = end.called
            if end.error is None:
                commit.acked = commit.known = end.at
        for saw in history.of(SawCommit):
            if saw.tag in self.by_tag:
                self.by_tag[saw.tag].known = min(self.by_tag[saw.tag].known, saw.at)
        # A group without an offset is like one with a commit before all others.
        self.by_tag[""] = Commit("", -1, -math.inf, -math.inf, acked=-math.inf, known=-math.inf)

    def fence(self, commit: Commit, before: float) -> Commit | None:
        """A commit which proved before this time that the given commit's tenure was over."""
        return next((one for one in self.by_tag.values() if one.known < before and deposes(one, commit)), None)

    def successor(self, commit: Commit, began: float, ended: float) -> Commit | None:
        """A commit that must hide the given one from a read in this period."""
        for one in self.by_tag.values():
            if one.known < began and (one.began > commit.known or deposes(one, commit)):
                if not self._may_be_lost(one, ended):
                    return one
        return None

    def _may_be_lost(self, commit: Commit, at: float) -> bool:
        restore = self.restore
        return restore is not None and commit.began < restore.at < at and commit.known > restore.kept_until


def deposes(one: Commit, other: Commit) -> bool:
    """If `one` took effect, its member owned the partition after the other tenure had begun.

    The times of two assignments prove nothing, because a member can learn of its own late.
    """
    return one.tenure != other.tenure and one.began > other.tenure


def violations(log: Log) -> Violations:
    commits = Commits(log.history)
    for commit in commits.by_tag.values():
        if commit.acked < math.inf and (fence := commits.fence(commit, commit.called)):
            yield "unfenced-commit", f"{commit} was acknowledged after {fence}"
    for saw in log.history.of(SawCommit):
        yield from true_offset(commits, saw)
    yield from members_resume(log, commits)


def true_offset(commits: Commits, saw: SawCommit) -> Violations:
    commit = commits.by_tag.get(saw.tag)
    if commit is None or commit.offset != saw.offset or commit.began > saw.at:
        yield "never-committed", str(saw)
    elif successor := commits.successor(commit, saw.began, saw.at):
        is_late = commit.known > successor.known and deposes(successor, commit)
        yield "unfenced-commit" if is_late else "lost-commit", f"{saw} after {successor}"


def members_resume(log: Log, commits: Commits) -> Violations:
    """A member reads on, or goes to the group's offset once after each assignment."""
    members = {one.client for one in log.history.of(Assigned)}
    starts: dict[str, list[int]] = defaultdict(list)
    assigned: dict[str, float] = {}
    for event in log.history.events:
        if isinstance(event, Assigned):
            assigned[event.client] = event.at
        elif isinstance(event, Read) and event.client in members:
            positions = starts[event.client]
            if event.offset not in positions:
                if (since := assigned.pop(event.client, None)) is not None:
                    positions += offsets_of_the_group(commits, since, event.at)
                if not any(may_continue(log, position, event) for position in positions):
                    yield "member-jumped", f"{event} in place of one of {sorted(set(positions))}"
            starts[event.client] = [event.offset + 1]


def offsets_of_the_group(commits: Commits, began: float, ended: float) -> list[int]:
    return [
        one.offset for one in commits.by_tag.values() if one.began < ended and not commits.successor(one, began, ended)
    ]


def may_continue(log: Log, position: int, read: Read) -> bool:
    """Members use `auto.offset.reset=earliest`, so a reset takes them to an oldest offset."""
    if log.leads_to(position, read.offset, read.at):
        return True
    is_oldest = read.offset <= log.oldest or log.leads_to(log.oldest, read.offset, read.at)
    return is_oldest and (position < 0 or log.may_be_out_of_range(position, read.at))
