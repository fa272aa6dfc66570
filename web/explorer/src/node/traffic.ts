/** Requests of one protocol. within has those that took at most each bound, and then all timed ones. */
export interface Counts {
  ok: number
  refused: number
  failed: number
  within: number[]
}

/** The answer of log_traffic. */
export interface Traffic {
  /** In seconds. */
  bounds: number[]
  /** end is in milliseconds since 1970. */
  steps: { end: number; seconds: number; protocols: Record<string, Counts> }[]
}

export const requestsOf = ({ ok, refused, failed }: Counts): number => ok + refused + failed

/** The sum of some counts. */
export const sum = (all: (Counts | undefined)[]): Counts =>
  all.reduce<Counts>(
    (a, b) => (b === undefined ? a : { ok: a.ok + b.ok, refused: a.refused + b.refused, failed: a.failed + b.failed, within: b.within.map((n, i) => n + (a.within[i] ?? 0)) }),
    { ok: 0, refused: 0, failed: 0, within: [] },
  )

/** The milliseconds within which a part of the requests ended, interpolated as by Prometheus; at most the last bound. null if none was timed. */
export function quantile({ within }: Counts, bounds: number[], part: number): number | null {
  const rank = part * (within.at(-1) ?? 0)
  if (rank === 0) return null
  const i = within.findIndex((n) => n >= rank)
  const [low = 0, high = low, before = 0, upTo = 0] = [bounds[i - 1], bounds[i], within[i - 1], within[i]]
  return 1000 * (low + ((high - low) * (rank - before)) / (upTo - before))
}
