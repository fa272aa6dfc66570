"""Counts under a lock in ZooKeeper, with four clients of kazoo, until the standard input ends.

Without the lock, or if a session expired, two clients would write the same number. A client that
loses its connection is a failure too.
"""
import sys
import threading

from kazoo.client import KazooClient, KazooState
from kazoo.retry import KazooRetry

hosts = sys.argv[1]
done = threading.Event()
failures = []
counted = [0] * 4


def count(i):
    try:
        retry = KazooRetry(max_tries=-1, max_delay=1)
        client = KazooClient(hosts=hosts, timeout=10, connection_retry=retry.copy(), command_retry=retry.copy())
        client.start(timeout=60)
        client.add_listener(lambda state: failures.append("client %d: %s" % (i, state)) if state != KazooState.CONNECTED and not done.is_set() else None)
        session = client.client_id[0]
        client.ensure_path("/count")
        lock = client.Lock("/lock", "client %d" % i)
        print("client %d is counting" % i, flush=True)
        while not done.is_set():
            with lock:
                value, stat = client.retry(client.get, "/count")
                client.retry(client.set, "/count", b"%d" % (int(value or 0) + 1))
                counted[i] += 1
        if client.client_id[0] != session:
            failures.append("client %d has another session" % i)
        done.wait()
        client.stop()
    except Exception as e:
        failures.append("client %d: %r" % (i, e))


threads = [threading.Thread(target=count, args=(i,)) for i in range(len(counted))]
for t in threads:
    t.start()
sys.stdin.read()
done.set()
for t in threads:
    t.join()
client = KazooClient(hosts=hosts)
client.start()
value = int(client.get("/count")[0])
client.stop()
if value < sum(counted) or failures:
    sys.exit("%d instead of %d; %s" % (value, sum(counted), failures))
print(value)
