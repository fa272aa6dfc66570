import { onchainTable } from 'ponder'

export const transfer = onchainTable('transfer', (t) => ({ id: t.text().primaryKey(), block: t.integer().notNull() }))
