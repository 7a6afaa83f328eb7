"""The brokers that want to join, and what the members have found out about them (membership/admission.py).

joining/applicants/<name>                an announcement, with a lease
joining/verdicts/<name>/<incarnation>    empty if that member has reached the applicant; otherwise why not
joining/turn                             the name of the applicant that was admitted last
"""

from collections.abc import Mapping
from dataclasses import dataclass

from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.metadata.view import Announcement, announced
from logmq.storage.cluster.services.services import KVStore, StoredValue

JOINING = "joining/"
APPLICANTS = f"{JOINING}applicants/"
VERDICTS = f"{JOINING}verdicts/"
TURN = f"{JOINING}turn"


def verdict_key(name: str, incarnation: str) -> str:
    """Where a member writes its verdict on an applicant."""
    return f"{VERDICTS}{name}/{incarnation}"


@dataclass(frozen=True, slots=True)
class Applicants:
    """The keys under `joining/` at one moment."""

    by_name: Mapping[str, Announcement]
    verdicts: Mapping[str, str]
    """The members' verdicts on the applicants, by their keys in the KV store."""
    turn: StoredValue

    @property
    def admitted(self) -> str:
        """The name of the applicant that had the turn last."""
        return self.turn.value.decode()

    def verdict(self, name: str, incarnation: str) -> str | None:
        """A member's verdict on an applicant; None if it has given none."""
        return self.verdicts.get(verdict_key(name, incarnation))

    def outdated_verdicts(self) -> list[str]:
        """The keys of those on applicants that have joined or are gone."""
        return [key for key in self.verdicts if key.removeprefix(VERDICTS).partition("/")[0] not in self.by_name]

    def predecessors_of(self, name: str) -> list[str]:
        """The other applicants that listened where this one does, and so are dead."""
        places = {other: (one.address, one.machine, one.network) for other, one in self.by_name.items()}
        return [other for other, place in places.items() if other != name and place == places[name]]

    def is_turn_free_for(self, name: str) -> bool:
        """Whether this applicant may take the turn: not while an admitted one may have yet to announce itself."""
        return self.admitted == name or self.admitted not in self.by_name

    def obstacle(self, name: str, brokers: Mapping[str, Announcement]) -> Obstacle | None:
        """Why an applicant may not join these brokers; None if it may."""
        members = {incarnation: one for incarnation, one in brokers.items() if one.node.port}  # a command has none
        address = self.by_name[name].address
        silent = {incarnation: one for incarnation, one in members.items() if self.verdict(name, incarnation) is None}
        for incarnation, member in members.items():
            if verdict := self.verdict(name, incarnation):
                reason = f"broker {member.node.node_id} cannot reach it at {address}: {verdict}"
                return Obstacle(reason, silent, is_certain=True)
        if silent:
            node_id = min(one.node.node_id for one in silent.values())
            return Obstacle(f"broker {node_id} has not reached it at {address} yet", silent, is_certain=False)
        return None


@dataclass(frozen=True, slots=True)
class Obstacle:
    """What keeps an applicant from joining."""

    reason: str
    silent: Mapping[str, Announcement]
    """The members without a verdict, by incarnation."""
    is_certain: bool
    """Whether a member has tried in vain."""


async def read_applicants(kv: KVStore) -> Applicants:
    """Read the brokers that wait to join, and the verdicts on them. Raises: ServiceTimeout."""
    stored = await kv.under(JOINING)
    return Applicants(
        {key.removeprefix(APPLICANTS): announced(one) for key, one in stored.items() if key.startswith(APPLICANTS)},
        {key: one.value.decode() for key, one in stored.items() if key.startswith(VERDICTS)},
        stored.get(TURN, StoredValue(b"", 0)),
    )


async def read_brokers(kv: KVStore) -> dict[str, Announcement]:
    """The living brokers, by incarnation. Raises: ServiceTimeout."""
    return {key.removeprefix(BROKERS): announced(one) for key, one in (await kv.under(BROKERS)).items()}
