"""The messages of the helper process.

https://github.com/holdfast-go/holdfast/blob/main/docs/development/helper-protocol.md specifies them.
"""

import json
import re
from typing import Any

from ._errors import (
    ConflictError,
    DeadlockError,
    HeldLock,
    HeldTooLongError,
    HoldfastError,
    LockHeldError,
    LockLostError,
    NotRecordedError,
    SelfDeadlockError,
    UnavailableError,
)

PROTOCOL_VERSION = 1

Json = dict[str, Any]
# An error as the helper reports it. If the client reports one because the helper cannot, it adds the field "helper",
# which is "died" or "silent".
Failure = Json

_ENCODER = json.JSONEncoder(separators=(",", ":"))
_OPTION_NAMES = {
    "HoldAtLeast": "hold_at_least",
    "HoldAtMost": "hold_at_most",
    "TTL": "ttl",
    "Expect": "expect",
    "OncePer": "once_per",
    "Retention": "retention",
}


def to_line(message: Json) -> bytes:
    return _ENCODER.encode(message).encode() + b"\n"


def refusal(message: str, helper: str | None = None) -> Failure:
    """Return the failure for a fault within this host. It must never pass for an outage of the store."""
    return {"kind": "unavailable", "code": "refused", "message": message, "helper": helper}


def to_error(failure: Failure) -> HoldfastError:
    """Return the exception that the application gets for a failure."""
    message = failure["message"]
    status = failure.get("status")
    match failure["kind"]:
        case "held":
            return LockHeldError(message, status, failure.get("holder"))
        case "unavailable":
            return UnavailableError(message, status, failure.get("code"))
        case "lost":
            return LockLostError(message, status)
        case "held_too_long":
            return HeldTooLongError(message, status)
        case "self_deadlock":
            return SelfDeadlockError(message, status)
        case "deadlock":
            cycle = [HeldLock(lock["name"], lock.get("holder", "")) for lock in failure.get("cycle", ())]
            return DeadlockError(message, status, cycle)
        case "conflict":
            return ConflictError(message, status, failure["code"])
        case "not_recorded":
            return NotRecordedError(message, status)
        case "invalid":
            return HoldfastError(_with_own_option_names(message), status)
    return HoldfastError(message, status)


def _with_own_option_names(message: str) -> str:
    """Replace Go's names of options with this package's. Quoted text is the application's own, and stays as it is."""
    return re.sub(r'"(?:[^"\\]|\\.)*"|\w+', lambda word: _OPTION_NAMES.get(word[0], word[0]), message)
