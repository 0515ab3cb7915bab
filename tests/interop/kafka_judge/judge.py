"""Applies all oracles to a history."""

from . import group_oracle, position_oracle, record_oracle
from .log import Log


def violations(log: Log) -> dict[str, str]:
    """The first evidence against each rule."""
    found: dict[str, str] = {}
    for oracle in record_oracle, position_oracle, group_oracle:
        for name, evidence in oracle.violations(log):
            found.setdefault(name, evidence)
    return found
