"""Pays an invoice with psycopg 3. Arguments: URL, invoice, signed transaction."""

import sys

import psycopg

url, invoice, signed = sys.argv[1:]
try:
    with psycopg.connect(url) as c:
        c.execute("UPDATE invoices SET paid = true WHERE id = %s", [int(invoice)])
        c.execute("SELECT kv.put('/billing/last', %s), topics.publish('orders', %s, 'paid')", [invoice, invoice])
        c.execute("SELECT zookeeper.create(%s, 'ship')", ["/jobs/" + invoice])
        c.execute("SELECT chain.send(%s)", [signed])
except psycopg.Error as e:
    sys.exit(f"{e.sqlstate}: {e}")
