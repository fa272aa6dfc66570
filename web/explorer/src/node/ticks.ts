/** What folding needs to know of an entry. */
interface Foldable {
  lsn: string
  app: string
}

/**
 * The rows of a list of adjacent entries: a run of ticks of the clock is one row, and each other entry has its own. The entry at the LSN apart
 * is never folded.
 */
export function foldTicks<T extends Foldable>(entries: T[], apart?: bigint): [T, ...T[]][] {
  const folds = (entry: T): boolean => entry.app === 'clock' && BigInt(entry.lsn) !== apart
  const rows: [T, ...T[]][] = []
  for (const entry of entries) {
    const last = rows.at(-1)
    if (last && folds(last[0]) && folds(entry)) last.push(entry)
    else rows.push([entry])
  }
  return rows
}
