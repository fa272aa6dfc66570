import { onchainTable, primaryKey } from 'ponder'

// The columns and the key of the table that chain.index makes. Ponder's bigint is PostgreSQL's numeric.
export const paid = onchainTable(
  'paid',
  (t) => ({
    blockNumber: t.bigint().notNull(),
    logIndex: t.integer().notNull(),
    transactionIndex: t.integer().notNull(),
    transactionHash: t.hex().notNull(),
    time: t.bigint().notNull(),
    address: t.hex().notNull(),
    customer: t.hex().notNull(),
    invoice: t.bigint().notNull(),
    amount: t.bigint().notNull(),
  }),
  (table) => ({ key: primaryKey({ columns: [table.blockNumber, table.logIndex] }) }),
)
