"""The requests that record the outcome of an idempotent run.

https://github.com/holdfast-go/holdfast/blob/main/docs/concepts/guarantees.md#recording-the-outcome has the rule.
"""

import random

from ._address import Endpoint
from ._errors import ClosedError, HoldfastError, LockLostError, UnavailableError
from ._io import IO, now
from ._session import Session
from ._transport import MAX_FINISH_WAIT, MIN_ATTEMPTS, Json, encode

PATH = "/v1/once/finish"
BODY_REJECTED = (400, 413, 422)

# These durations are in seconds.
TIME_PER_MIB = 4.0  # for sending and storing a large result
FIRST_RETRY_INTERVAL = 0.125
MAX_RETRY_INTERVAL = 1.0
WARN_AFTER = 10.0


class Finisher:
    """Sends the outcome of one run. Its caller does the retrying, because that can move to a background thread."""

    def __init__(self, session: Session, name: str) -> None:
        self.retry_at = now()  # when to call `send` again after a failure
        self._session = session
        self._name = name
        self._interval = FIRST_RETRY_INTERVAL
        self._warn_at = now() + WARN_AFTER
        self._warned = False
        self._attempted = False

    async def send(self, io: IO, fields: Json, retry_until: float) -> None:
        """Try each daemon once. Raise UnavailableError for every failure that is worth a retry."""
        # Time in a queue counts toward the delay. Otherwise new runs would crowd out the finishes under overload.
        self.retry_at = now()
        # Between its attempts, a finish makes room for others. If it will get no retry, it needs its attempts now.
        only_chance = not self._attempted and now() >= retry_until
        min_attempts = MIN_ATTEMPTS if only_chance else 1
        transport = self._session.transport

        async def attempt(endpoint: Endpoint, timeout: float) -> None:
            self._attempted = True
            body = encode(fields)
            timeout += MAX_FINISH_WAIT + TIME_PER_MIB * (len(body) >> 20)
            try:
                await transport.send(io, endpoint, PATH, body, timeout, urgent=True)
            except HoldfastError as error:
                if _is_final(error):
                    raise
                self.retry_at += self._interval * random.uniform(0.75, 1.25)
                self._interval = min(2 * self._interval, MAX_RETRY_INTERVAL)
                if isinstance(error, UnavailableError):
                    raise
                raise UnavailableError(str(error), error.status, "refused") from error

        await transport.queue_release(io, attempt, "finish", min_attempts)

    def warn_if_slow(self, error: UnavailableError) -> None:
        """Log a failure that will be retried, once the finish has taken a while. It logs only one."""
        if not self._warned and now() >= self._warn_at:
            self._warned = True
            self._session.logger.warning("the outcome of %r is not recorded yet, retrying: %s", self._name, error)


def _is_final(error: HoldfastError) -> bool:
    # ClosedError means that the private daemon is gone, and a closed client starts no other.
    return isinstance(error, LockLostError | ClosedError) or error.status in BODY_REJECTED
