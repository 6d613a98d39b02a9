"""One request to the helper process, and what the helper has said about it so far."""

import asyncio
import math
from typing import Any

from ._io import Signal
from ._protocol import Json, to_line
lazy from ._helper import Helper


class Observer:
    """The object that acts on a call: first its acquisition, and after the grant its lease.

    Its methods may be called from any thread, and must neither block nor call the application's code.
    """

    def changed(self) -> None:
        """Is called after a message has changed the call, and when its client is closed."""

    def tick(self, time: float) -> None:
        """Is called at each heartbeat and at the call's deadline, with a reading of now()."""

    def before_exit(self) -> None:
        """Is called when the program exits normally."""

    def task_on(self, name: str) -> asyncio.Task[Any] | None:
        """Return the task that holds or awaits the named lock through this call, if any."""
        return None


class Call:
    def __init__(self, helper: Helper, number: int, session: object, is_run: bool, observer: Observer) -> None:
        self.helper = helper
        self.id = number
        self.session = session  # which must not be garbage collected while it has a call
        self.is_run = is_run  # a `once` or a job, whose outcome the helper records
        self.observer = observer
        self.granted: Json = {}
        self.deadline = -math.inf  # the reading of now() until which the lease can be trusted
        self.stop: Json = {}
        self.done: Json = {}
        self.finished = Signal()  # set with `done`
        self.ending = False  # `end` or `cancel` has been sent
        self._last_line = b'{"op":"cancel","id":%d}\n' % number
        self._decision: dict[None, str] = {}  # "keep" or "cancel"; setdefault lets the first of two threads decide

    @property
    def working(self) -> bool:
        """Whether the application has the lease, and has not ended it."""
        return self._decision.get(None) == "keep" and not self.ending

    def receive(self, message: Json) -> None:
        match message["event"]:
            case "granted":
                self.deadline = message.get("until_ms", 0) / 1000
                self.granted = message
            case "extended":
                self.deadline = max(self.deadline, message.get("until_ms", 0) / 1000)
            case "stop":
                self.stop = message
            case "done":
                self.done = message
        self.observer.changed()
        if self.done:
            self.observer = Observer()  # so that the lease needs no garbage collection
            self.finished.set()

    def keep(self) -> bool:
        """Take the grant for the application. Return False if another thread has canceled the call."""
        return self._decision.setdefault(None, "keep") == "keep"

    def cancel(self) -> bool:
        """Give up the call, and return True, unless its grant has been kept. The helper gives back any lock."""
        if self._decision.setdefault(None, "cancel") != "cancel":
            return False
        self.end()
        return True

    def set_outcome(self, fields: Json | None = None, result: bytes | None = None) -> None:
        """Set how the work has ended, or will have if it is interrupted. The result of a `once` is already JSON."""
        line = to_line({"op": "end", "id": self.id, **fields}) if fields else b'{"op":"end","id":%d}\n' % self.id
        self._last_line = line if result is None else line.removesuffix(b"}\n") + b',"result":%b}\n' % result

    def end(self) -> None:
        """Send the outcome, or `cancel` if there is none because the work has not begun.

        This never blocks. It is safe to repeat after an interruption, because the helper ignores a second such line.
        """
        if not self.ending and not self.done:
            self.helper.send(self._last_line)
        self.ending = True
