"""How a transaction ended."""

import enum
from urllib.parse import quote

from ._client import Client, default_client
from ._errors import HeuristicDamage, OutcomeForgotten, Refused


class Outcome(enum.Enum):
    COMMITTED = "committed"
    ABORTED = "aborted"
    # Ask again later.
    UNDECIDED = "undecided"
    # It aborted or never began, unless the id is your own and older than the cluster's --id-retention.
    NOT_FOUND = "not_found"


def outcome(id: str, *, client: Client | None = None) -> Outcome:
    """Asks the cluster about one of the caller's transactions.

    Raises HeuristicDamage if a database did not follow the decision, and OutcomeForgotten if the id is too old to tell.
    """
    if not id:
        raise ValueError("an id must not be empty")
    try:
        answer = (client or default_client()).get(f"transactions/{quote(id, safe='')}")
    except Refused as refusal:
        if refusal.answer.get("error") == "not_found" and id in str(refusal):
            return Outcome.NOT_FOUND
        if refusal.answer.get("error") == "forgotten":
            raise OutcomeForgotten(str(refusal), id) from None
        raise
    if answer["state"] not in ("committed", "aborted"):
        return Outcome.UNDECIDED
    if answer["heuristic"]:
        raise HeuristicDamage(f"transaction {id} {answer['state']}, but not in every participant")
    return Outcome(answer["state"])
