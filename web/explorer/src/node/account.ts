import type { Hex, Receipt, Transaction } from './forms.ts'
import { rpc } from './rpc.ts'
import { complete, type Listed } from './transactions.ts'

/** What the chain has of an account after a block. */
export interface Account {
  balance: bigint
  nonce: bigint
  /** Of the code, in bytes. */
  size: number
  permissions: { maySend: boolean; mayDeploy: boolean; administer: boolean; restrictSend: boolean; restrictDeploy: boolean }
  creator: { hash: Hex; creator: Hex } | null
}

export async function accountAt(address: string, block: string): Promise<Account> {
  const [balance, nonce, code, permissions, creator] = await Promise.all([
    rpc<Hex>('eth_getBalance', address, block),
    rpc<Hex>('eth_getTransactionCount', address, block),
    rpc<Hex>('eth_getCode', address, block),
    rpc<Account['permissions']>('ledger_permissions', address, block),
    rpc<Account['creator']>('ots_getContractCreator', address).catch(() => null),
  ])
  return { balance: BigInt(balance), nonce: BigInt(nonce), size: (code.length - 2) / 2, permissions, creator }
}

interface Found {
  txs: Transaction[]
  receipts: (Receipt & { timestamp: number })[]
  lastPage: boolean
}

interface AccountPage {
  rows: Listed[]
  /** Continue before this block; undefined: there are no older ones. */
  next: bigint | undefined
}

/** The transactions that involve an account, also by calls of contracts, newest first, before a block (0: all). */
export async function transactionsOf(address: string, before: bigint, limit: number): Promise<AccountPage> {
  const { txs, receipts, lastPage } = await rpc<Found>('ots_searchTransactionsBefore', address, Number(before), limit)
  const rows = await complete(
    txs,
    receipts,
    receipts.map((r) => new Date(1000 * r.timestamp)),
  )
  const last = txs.at(-1)?.blockNumber
  return { rows, next: lastPage || last == null ? undefined : BigInt(last) }
}
