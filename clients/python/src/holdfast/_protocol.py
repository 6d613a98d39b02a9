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

_ENCODER = json.JSONEncoder(separators=(",", ":"), allow_nan=False)  # a line that is not JSON would end the helper
_DECODER = json.JSONDecoder()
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


def from_line(line: bytes | bytearray) -> Json:
    """Decode a line from the helper, except for its `result`, which stays JSON.

    A result is the application's data, and may be nested too deeply for Python, or have too long a number. That must
    fail only the call that has asked for it.
    """
    head, has_result, result = line.partition(b',"result":')  # always the last field
    if not has_result:
        message: Json = _DECODER.decode(line.decode())
        return message
    return from_line(head + b"}") | {"result": result.removesuffix(b"}")}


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
