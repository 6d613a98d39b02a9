"""Times each feature of the Python client. ../README.md describes its input and output."""

import platform
import sys
import time
import uuid
from collections.abc import Callable

import holdfast

client = holdfast.Client(sys.argv[1])


def step_of(feature: str, size: int, name: str, text: str) -> Callable[[], bool]:
    """Returns a function that uses the feature once, and reports whether the result is right."""
    last_token = 0

    def cycle(**mode: int) -> bool:
        nonlocal last_token
        with client.lock(name, **mode) as lease:
            previous, last_token = last_token, lease.token
        return last_token > previous

    def cycle_set() -> bool:
        with client.lock(names) as lease:
            return len(lease.leases) == size

    names = [f"{name}{i}" for i in range(size)]
    if feature == "replay":
        client.once(name, lambda _: text)
    return {
        "lock": cycle,
        "shared": lambda: cycle(shared=True),
        "semaphore": lambda: cycle(limit=size + 1),
        "set": cycle_set,
        "once": lambda: client.once(f"{name}{uuid.uuid4()}", lambda _: text) == text,
        "replay": lambda: client.once(name, lambda _: "ran again") == text,
        "job": lambda: client.run_job(f"{name}{uuid.uuid4()}", lambda _: None, hold_at_least=1),
        "list": lambda: len(client.list_locks(name).locks) == size,
    }[feature]


def main() -> None:
    print("Python", platform.python_version(), flush=True)
    for line in sys.stdin:
        duration_ms, feature, size, name, text = line.split()
        step = step_of(feature, int(size), name, text)
        start = time.monotonic()
        count = elapsed_ms = 0
        while count == 0 or elapsed_ms < int(duration_ms):
            if not step():
                sys.exit("wrong result")
            count += 1
            elapsed_ms = 1000 * (time.monotonic() - start)
        print(elapsed_ms / count, flush=True)


main()
