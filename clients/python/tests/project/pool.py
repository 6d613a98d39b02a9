"""Counts to 20 in a pool of processes. The argument is the start method."""

import multiprocessing
import os
import sys
import warnings
from pathlib import Path

from shop.locks import locks

NAME = os.environ["LOCK_NAME"]
COUNTER = Path("counter")


@locks.lock(NAME)
def increment(_):
    COUNTER.write_text(str(int(COUNTER.read_text()) + 1))


if __name__ == "__main__":
    warnings.simplefilter("ignore", DeprecationWarning)  # a held lock has threads
    COUNTER.write_text("0")
    with locks.lock(NAME + "/parent"), multiprocessing.get_context(sys.argv[1]).Pool(2) as pool:
        pool.map(increment, range(20), chunksize=1)
