"""Logs in as kafka with SASL and with the scheme digest. The arguments are the address and the secret."""
import sys

from kazoo.client import KazooClient

address, secret = sys.argv[1:]
for options in (
    {"sasl_options": {"mechanism": "DIGEST-MD5", "username": "kafka", "password": secret}},
    {"auth_data": [("digest", "kafka:" + secret)]},
):
    client = KazooClient(address, timeout=40, **options)
    client.start(60)
    print(client.get("/brokers")[0].decode())
    client.stop()
