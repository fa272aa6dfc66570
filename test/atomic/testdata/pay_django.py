"""Pays an invoice with Django. Arguments: URL, invoice, signed transaction."""

import sys
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.db import DatabaseError, connection, models, transaction

url, invoice, signed = urlsplit(sys.argv[1]), sys.argv[2], sys.argv[3]
settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "HOST": url.hostname, "PORT": url.port, "USER": url.username, "NAME": url.path[1:],
}})
django.setup()


class Invoice(models.Model):
    paid = models.BooleanField()

    class Meta:
        app_label, db_table = "billing", "invoices"


try:
    with transaction.atomic(), connection.cursor() as c:
        Invoice.objects.filter(id=invoice).update(paid=True)
        c.execute("SELECT kv.put('/billing/last', %s), topics.publish('orders', %s, 'paid')", [invoice, invoice])
        c.execute("SELECT zookeeper.create(%s, 'ship')", ["/jobs/" + invoice])
        c.execute("SELECT chain.send(%s)", [signed])
except DatabaseError as e:
    sys.exit(f"{e.__cause__.diag.sqlstate}: {e}")
