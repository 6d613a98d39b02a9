import sys

from holdfast.testing import FakeClient

with FakeClient() as locks, locks.lock("smoke", ttl=int(sys.argv[1])) as lease:
    print("locked", flush=True)
    sys.stdin.readline()
    lease.check()
print("closed", flush=True)
sys.stdin.read()
