"""Keeps uWSGI from forking while the client's idle threads still run.

By default, uWSGI forks without calling Python's hooks. Python then remembers the threads that were waiting in the
master. A worker's own threads reuse their stacks, and the worker crashes or hangs when it wakes a thread.
"""

import math
import sys
from collections.abc import Sequence

from ._helper import end_idle_threads
from ._io import Signal, Wait


def _in_master() -> bool:
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)  # the server provides this module
    return worker_id is not None and worker_id() == 0


def safe_to_fork(wait: Wait) -> Wait:
    """Return a Wait after which uWSGI's master has no idle threads. In any other process, that is `wait` itself."""

    async def wait_and_end_threads(signals: Sequence[Signal], timeout: float = math.inf) -> None:
        await wait(signals, timeout)
        if _in_master():  # the workers inherit the client
            end_idle_threads()

    return wait_and_end_threads if _in_master() else wait
