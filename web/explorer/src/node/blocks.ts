import { type Header, timeOf } from './forms.ts'
import { constant } from './transactions.ts'

/** A block as lists show it. */
export interface BlockRow {
  block: Header
  transactions: number
  /** Milliseconds since the block before. */
  after: number | undefined
}

interface Details {
  block: Header & { transactionCount: number }
}

/** The blocks from a number on, newest first. */
export async function blocksFrom(newest: bigint, limit: number): Promise<BlockRow[]> {
  const numbers = Array.from({ length: limit + 1 }, (_, i) => newest - BigInt(i)).filter((n) => n >= 0n)
  const found = (await Promise.all(numbers.map((n) => constant<Details | null>('ots_getBlockDetails', Number(n))))).filter((d) => d !== null)
  return found.slice(0, limit).map(({ block }, i) => {
    const before = found[i + 1]?.block
    return {
      block,
      transactions: block.transactionCount,
      after: before === undefined || BigInt(before.number) === 0n ? undefined : timeOf(block).getTime() - timeOf(before).getTime(),
    }
  })
}
