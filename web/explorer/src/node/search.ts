import { addressURL, blockURL, entryURL, tokenURL, transactionURL } from '../url.ts'
import type { Header, Transaction } from './forms.ts'
import { rpc } from './rpc.ts'

/** Something that a search has found. */
export interface Hit {
  kind: 'block' | 'transaction' | 'account' | 'contract' | 'token' | 'function' | 'entry'
  id: string
  /** May be text from the chain. */
  title?: string
  exact: boolean
}

/** The page of a hit. */
export function hitURL({ kind, id }: Hit): string {
  switch (kind) {
    case 'block':
      return blockURL(BigInt(id))
    case 'transaction':
      return transactionURL(id)
    case 'token':
      return tokenURL(id)
    case 'entry':
      return entryURL(BigInt(id))
    default:
      return addressURL(id)
  }
}

/** What an address, a hash or a number names exactly. */
async function exact(text: string): Promise<Hit[]> {
  const plain = text.replaceAll(/[, _]/g, '')
  if (/^0x[0-9a-f]{40}$/i.test(text)) return [{ kind: 'account', id: text, title: text, exact: true }]
  if (/^0x[0-9a-f]{64}$/i.test(text)) {
    const [tx, block] = await Promise.all([rpc<Transaction | null>('eth_getTransactionByHash', text), rpc<Header | null>('eth_getBlockByHash', text, false)])
    if (block) return [{ kind: 'block', id: block.number, title: `Block ${BigInt(block.number)}`, exact: true }]
    return [{ kind: 'transaction', id: text, title: text, exact: tx !== null }]
  }
  if (!/^\d{1,18}$/.test(plain)) return []
  const number = `0x${BigInt(plain).toString(16)}`
  const [block, tail] = await Promise.all([rpc<Header | null>('eth_getBlockByNumber', number, false), rpc<string>('log_tail', 'fast').catch(() => '0x0')])
  return [
    ...(block ? [{ kind: 'block', id: number, title: `Block ${BigInt(number)}`, exact: true } as const] : []),
    ...(BigInt(number) > 0n && BigInt(number) < BigInt(tail)
      ? [{ kind: 'entry', id: number, title: `Entry ${BigInt(number)} of the log`, exact: false } as const]
      : []),
  ]
}

/** Everything that a text may mean, the best first. */
export async function search(text: string): Promise<Hit[]> {
  const [found, more] = await Promise.all([exact(text), rpc<Hit[]>('ledger_search', text)])
  const known = new Set(found.map(hitURL))
  return [...found, ...more.filter((hit) => !known.has(hitURL(hit)))]
}
