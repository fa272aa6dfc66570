import { answers } from './answers.ts'
import { type Hex, type Receipt, timeOf, type Transaction } from './forms.ts'
import { type Paged, pageOf } from './paged.ts'
import { rpc } from './rpc.ts'

/** A transaction as lists show it. */
export interface Listed {
  transaction: Transaction
  receipt?: Receipt
  /** Revert data of a failed one. */
  reason?: Hex
  at?: Date
}

/** Calls a method whose answer never changes, once. */
export async function constant<T>(method: string, ...params: unknown[]): Promise<T> {
  const key = JSON.stringify([method, params])
  const known = answers.get(key) as T | undefined
  if (known !== undefined) return known
  const value = await rpc<T>(method, ...params)
  if (value !== null) answers.set(key, value)
  return value
}

/** To this length, the node cuts the inputs of calls in lists. */
const cutInput = '0x'.length + 2 * 4096

/** Adds what only some rows need: the whole input of calls, and the revert data of failures. */
export async function complete(transactions: Transaction[], receipts: (Receipt | undefined)[], times: (Date | undefined)[]): Promise<Listed[]> {
  return Promise.all(
    transactions.map(async (transaction, i) => {
      const receipt = receipts[i]
      const [whole, reason] = await Promise.all([
        transaction.input.length === cutInput ? constant<Transaction>('eth_getTransactionByHash', transaction.hash) : transaction,
        receipt?.status === '0x0' ? constant<Hex>('ots_getTransactionError', transaction.hash).catch(() => undefined) : undefined,
      ])
      const at = times[i]
      return { transaction: whole, ...(receipt ? { receipt } : {}), ...(reason ? { reason } : {}), ...(at ? { at } : {}) }
    }),
  )
}

/** Kinds of transactions that a list can be limited to. */
export type Kind = 'failed' | 'creation' | 'call' | 'payment'

interface Item {
  transaction: Transaction
  receipt: Receipt
  timestamp: Hex
}

/** A page of the transactions of the chain, newest first. It may be short although there are more. */
export async function newestTransactions(cursor: string | null, limit: number, kind?: Kind): Promise<Paged<Listed>> {
  const { items, next } = await pageOf<Item>('ledger_transactions', kind === undefined ? null : { kind }, cursor, limit)
  const rows = await complete(
    items.map((i) => i.transaction),
    items.map((i) => i.receipt),
    items.map(timeOf),
  )
  return { items: rows, next }
}

/** The cursor of ledger_transactions that stands before this transaction of a block. */
export const cursorBefore = (block: bigint, index: number): Hex => `0x${block.toString(16).padStart(16, '0')}${index.toString(16).padStart(8, '0')}`
