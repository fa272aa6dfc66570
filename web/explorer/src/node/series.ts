import { rpc, RpcError } from './rpc.ts'

/** What happened in one step of time. */
export interface Step {
  /** Unix seconds. */
  time: number
  blocks: number
  transactions: number
  /** Median, 95 % and 99 % of the time from acceptance to the block, in ms. */
  latency: [number, number, number] | null
}

export type Range = '5min' | 'hour' | 'day' | 'all'

/** Seconds that a range shows, and the step in which the node counts. */
export const ranges = {
  '5min': { seconds: 300, step: 'second', length: 1 },
  hour: { seconds: 3600, step: 'minute', length: 60 },
  day: { seconds: 86_400, step: 'minute', length: 60 },
  all: { seconds: 1500 * 3600, step: 'hour', length: 3600 },
} as const

/** The steps of a range that ends now; null if this node keeps no series. */
export const series = (range: Range, now: number): Promise<Step[] | null> => stepsOf(ranges[range], now)

/** The seconds for which a latency still describes the present. */
export const latencyAge = 15

/** The median of the newest second with a transaction, in ms, unless that second is older than latencyAge. */
export async function recentLatency(now: number): Promise<{ at: number; median: number | undefined }> {
  const step = (await stepsOf({ seconds: latencyAge, step: 'second' }, now))?.findLast((s) => s.latency !== null)
  return { at: step?.time ?? now, median: step?.latency?.[0] }
}

async function stepsOf({ seconds, step }: { seconds: number; step: string }, now: number): Promise<Step[] | null> {
  try {
    return await rpc<Step[]>('ledger_series', step, now - seconds, now)
  } catch (error) {
    if (error instanceof RpcError && error.message.includes('catalog')) return null
    throw error
  }
}
