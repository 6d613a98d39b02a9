import redis

locks = redis.Redis(port=4654, single_connection_client=True)  # a lock ends with its connection

if not locks.execute_command("LOCK", "orders/42", "WAIT", "5000"):
    raise SystemExit("somebody else works on it")
print("working", flush=True)
locks.execute_command("CHECK", "orders/42")  # raises a ResponseError if the lock was lost
locks.execute_command("UNLOCK", "orders/42")
