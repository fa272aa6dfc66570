"""Prints the children of /jobs whenever kazoo's watch fires. Argument: host:port."""

import signal
import sys

from kazoo.client import KazooClient

client = KazooClient(sys.argv[1])
client.start()
client.ensure_path("/jobs")
client.ChildrenWatch("/jobs", lambda children: print(sorted(map(int, children)), flush=True))
signal.pause()
