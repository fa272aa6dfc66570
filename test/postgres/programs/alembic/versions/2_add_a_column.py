import sqlalchemy as sa
from alembic import op

revision, down_revision = "2", "1"


def upgrade():
    op.add_column("account", sa.Column("last_transaction_date", sa.DateTime, server_default=sa.func.now()))


def downgrade():
    op.drop_column("account", "last_transaction_date")
