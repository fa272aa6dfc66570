# A look at the schema and a query with SQLAlchemy, on a chain with a token.
import sys

from sqlalchemy import column, create_engine, func, inspect, select, table

engine = create_engine(sys.argv[1].replace("postgres://", "postgresql://"))
columns = inspect(engine).get_columns("token_transfers", schema="chain")
print([(c["name"], str(c["type"])) for c in columns if c["name"] in ("block_number", "time", "to", "amount")])
transfers = table("token_transfers", column("standard"), column("amount"), schema="chain")
with engine.connect() as c:
    print(c.execute(select(transfers.c.standard, func.sum(transfers.c.amount)).group_by(transfers.c.standard)).all())
