"""Alembic: the two revisions of its tutorial, a comparison with the model, and SQLAlchemy's ORM."""

import os
import sys

import sqlalchemy as sa
from alembic import command
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.migration import MigrationContext
from sqlalchemy.orm import Session, declarative_base

engine = sa.create_engine(os.environ["DATABASE_URL"])
config = Config(attributes={"engine": engine})
config.set_main_option("script_location", os.path.dirname(__file__))
Base = declarative_base()


class Account(Base):
    __tablename__ = "account"
    id = sa.Column(sa.Integer, primary_key=True)
    name = sa.Column(sa.String(50), nullable=False, unique=True)
    last_transaction_date = sa.Column(sa.DateTime, server_default=sa.func.now())


def differences():
    with engine.connect() as connection:
        return len(compare_metadata(MigrationContext.configure(connection), Base.metadata))


def migrate():
    before = differences()
    command.upgrade(config, "head")
    print("differences", before, differences())


def tutorial():
    with Session(engine) as session, session.begin():
        session.add_all([Account(name="spongebob"), Account(name="sandy"), Account(name="patrick")])
        session.delete(session.query(Account).filter_by(name="patrick").one())
    command.downgrade(config, "-1")
    migrate()
    with Session(engine) as session:
        print(*[a.name for a in session.query(Account).filter(Account.last_transaction_date.isnot(None)).order_by(Account.name)])


{"migrate": migrate, "tutorial": tutorial}[sys.argv[1]]()
