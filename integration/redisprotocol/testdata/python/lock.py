import os
import uuid
from contextlib import contextmanager

import redis

locks = redis.Redis(host="127.0.0.1", port=int(os.environ.get("HOLDFAST_REDIS_PORT", 4654)))


@contextmanager
def lock(name, ttl_ms=60_000, wait_seconds=30):
    # Short waits stay within the socket timeout. The request ID keeps the queue position between them.
    request_id = str(uuid.uuid4())
    try:
        for _ in range(wait_seconds):
            lease = locks.execute_command("LOCK", name, "TTL", ttl_ms, "WAIT", 1000, "REQUEST", request_id)
            if lease:
                break
        else:
            raise TimeoutError(f"{name} is busy")
        yield lease[0], int(lease[1])
    finally:
        try:
            locks.execute_command("RELEASE", name, "REQUEST", request_id)  # also leaves the queue
        except redis.RedisError:
            pass  # anything left behind expires


with lock("orders/42") as (lease_id, token):
    print("working with fencing token", token)
    locks.execute_command("RENEW", lease_id)  # raises ResponseError if the lock was lost
