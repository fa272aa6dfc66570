import type { Hex, Segment } from './forms.ts'
import { rpc } from './rpc.ts'

/** The last entry of a segment: the administrators' request for the next one. */
export interface Seal {
  valid: boolean
  epoch: Hex
  engine: string
  signers: { key: Hex; name: string }[]
  /** How many administrators have to sign. */
  threshold: number
  /** Names of the next members that were ready. */
  ready: string[]
}

/** One commit of an atomic entry: all of its parts take effect, or none. */
export interface Commit {
  outcome: 'committed' | 'refused' | 'undecided'
  refusedBy?: string[]
  /** A summary may contain text of strangers. null: the reader may not see it. */
  parts: { app: string; summary: string | null }[]
}

/** An entry of the shared log, without its payload. */
export interface Entry {
  lsn: Hex
  epoch: Hex
  milliTimestamp: Hex
  app: string
  author?: string
  /** null: this node has dropped the payload. */
  size: Hex | null
  /** The first lines of the application's description. They may contain text of strangers. */
  summary: string[]
  /** How many lines there are. */
  commands: Hex
  /** What the ledger made of it. */
  ledger: { block: Hex | null; transactions: Hex; skippedCount: Hex; skipped: { hash: Hex; reason: string }[] } | null
  seal: Seal | null
  /** Of an entry that names several applications. void says why it is malformed. */
  atomic?: { void?: string; transactions: Commit[] }
}

/** The applications that an entry names: one, or several for an atomic entry. */
export const appsOf = (entry: Entry): string[] => entry.app.split('+')

const maxEntries = 100n
const quantity = (n: bigint): Hex => `0x${n.toString(16)}`

/** The entries [lo, hi), oldest first. */
export async function entriesIn(lo: bigint, hi: bigint): Promise<Entry[]> {
  const all: Entry[] = []
  for (let next = lo; next < hi; next = BigInt(all.at(-1)?.lsn ?? hi) + 1n) {
    all.push(...(await rpc<Entry[]>('log_entries', quantity(next), quantity(next + maxEntries < hi ? next + maxEntries : hi))))
  }
  return all
}

/** The Seal before a segment and how many milliseconds later the next entry came; null if it did not come yet. */
export async function turnBefore(segment: Segment): Promise<{ seal: Entry | undefined; pause: number | null }> {
  const base = BigInt(segment.base)
  const [seal, first] = await Promise.all(
    [base - 1n, base].map((lsn) =>
      entriesIn(lsn, lsn + 1n)
        .then((entries) => entries[0])
        .catch(() => undefined),
    ),
  )
  return { seal, pause: seal && first ? Number(BigInt(first.milliTimestamp) - BigInt(seal.milliTimestamp)) : null }
}
