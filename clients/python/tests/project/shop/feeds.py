import time
from pathlib import Path


def import_feed(feed_id):
    """Log the start, and work until the test deletes the file with the feed's name."""
    with open("imports.log", "a") as log:
        print(feed_id, file=log)
    while Path(feed_id).exists():
        time.sleep(0.02)
