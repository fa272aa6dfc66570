# What an application does with psycopg 3, on a chain with a token.
import datetime
import sys

import psycopg

with psycopg.connect(sys.argv[1]) as c:
    since = datetime.datetime(2000, 1, 1, tzinfo=datetime.timezone.utc)
    print(c.execute("SELECT number FROM chain.blocks WHERE number = ANY(%s) AND time > %s ORDER BY 1", [[0, 1, 7], since]).fetchall())
    print(c.execute("SELECT count(*), sum(amount), max(standard) FROM chain.token_transfers", binary=True).fetchone())
    try:
        with c.transaction():  # a savepoint
            c.execute("DELETE FROM chain.blocks")
    except psycopg.errors.FeatureNotSupported as e:
        print(type(e).__name__)
    with c.cursor().copy("COPY (SELECT number, E'a\\tb' FROM chain.blocks ORDER BY number) TO STDOUT") as copy:
        print(list(copy.rows()))
    with c.cursor("forward") as named:
        named.itersize = 2
        named.execute("SELECT n FROM generate_series(1, 5) AS n WHERE n >= %s", [2])
        named.scroll(1)
        print([row[0] for row in named])
