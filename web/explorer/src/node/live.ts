import { computed, signal } from '@preact/signals'
import { FeedError, follow } from '../../../feed/src/index.ts'
import { answers } from './answers.ts'
import type { Header, Hex, LogStatus, Segment } from './forms.ts'
import { rpc, RpcError, silentSince } from './rpc.ts'

/** The newest block, as soon as it is known. */
export const head = signal<Header | undefined>(undefined)
export const segments = signal<Segment[]>([])
export const chainId = signal<bigint | undefined>(undefined)

/** Whether the network has a chain that the reader may see; undefined until the node has answered. */
export const hasChain = signal<boolean | undefined>(undefined)

/** The first unwritten LSN, as the node has said it last. */
export const tail = signal(0n)

/** The state of the log on this node, as the node has said it last. */
export const nodeStatus = signal<LogStatus | undefined>(undefined)

/** Changes whenever a page that shows the head should ask again: at most four times a second. */
export const beat = signal(0)

/** The reader holds live updates. */
export const held = signal(false)

/** The node has another history than the one that this page has shown. */
export const otherHistory = signal(false)

export const current = computed(() => segments.value.at(-1))

/** The network is known to have no chain. */
export const chainless = computed(() => current.value !== undefined && !('ledger' in current.value.apps))

const paintEvery = 250
let painting: ReturnType<typeof setTimeout> | undefined

/** Schedules the next paint. Blocks that come until then are in it. */
function touch(): void {
  painting ??= setTimeout(() => {
    painting = undefined
    if (!held.value) beat.value++
  }, paintEvery)
}

export function toggleHold(): void {
  held.value = !held.value
  if (!held.value) beat.value++
}

/** Reads the chain of segments and the tail, if the reader may. Throws if the node does not answer, or wants a token. */
async function readSegments(): Promise<void> {
  const known = (error: unknown): Segment[] => {
    if (error instanceof RpcError) return segments.value
    throw error
  }
  const [all, end] = await Promise.all([rpc<Segment[]>('log_segments').catch(known), rpc<Hex>('log_tail', 'fast').catch(() => tail.value)])
  segments.value = all
  tail.value = BigInt(end)
}

/** Asks for the state of the log on this node. */
export async function logStatus(): Promise<LogStatus> {
  const status = await rpc<LogStatus>('log_status')
  tail.value = BigInt(status.tail)
  nodeStatus.value = status
  return status
}

/** The codes for a method that the node does not have, and for a missing right. */
const unavailable = [-32601, 4100]

/** Reads the head and the chain of segments. Throws if the node does not answer, or shows no chain. */
async function readChain(): Promise<void> {
  await readSegments()
  if (chainless.value) {
    hasChain.value = false
    throw new Error('the network has no chain')
  }
  try {
    const [id, latest] = await Promise.all([rpc<string>('eth_chainId'), rpc<Header>('eth_getBlockByNumber', 'latest', false)])
    chainId.value = BigInt(id)
    head.value = latest
    hasChain.value = true
    beat.value++
  } catch (error) {
    if (error instanceof RpcError) hasChain.value = !unavailable.includes(error.code)
    throw error
  }
}

/** Reports whether the node still has the block that this page saw last. */
async function sameHistory(seen: Header): Promise<boolean> {
  const [block, syncing] = await Promise.all([rpc<Header | null>('eth_getBlockByNumber', seen.number, false), rpc<unknown>('eth_syncing')])
  return block === null ? syncing !== false : block.hash === seen.hash
}

/** Ends the subscription to the feed. */
let following = new AbortController()

/** Forgets everything that belongs to the old history. */
async function beginAnew(): Promise<void> {
  otherHistory.value = true
  answers.clear()
  following.abort()
  await readChain()
}

/** Follows the head until the signal. Returns the cursor to continue at; a cursor of another history is worth nothing. */
async function followHead(cursor: string | undefined, signal: AbortSignal): Promise<string | undefined> {
  const history = answers.generation.peek()
  const subscription = follow(location.origin, {
    filters: [{ kind: 'block' }, { kind: 'segment' }],
    cursor,
    signal,
    maxPause: 2000,
    onInterruption: () => void rpc('eth_chainId').catch(() => undefined),
  })
  for await (const event of subscription) {
    if (event.kind === 'segment') await readSegments()
    if (event.kind === 'block') head.value = event.data as unknown as Header
    touch()
  }
  return history === answers.generation.peek() ? subscription.cursor : undefined
}

const visible = (): Promise<void> =>
  new Promise((resolve) => {
    if (!document.hidden) return resolve()
    document.addEventListener('visibilitychange', () => resolve(), { once: true })
  })

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** Without a chain there is no feed, so this asks for new segments. It ends at a new sign-in, which may bring the right to a chain. */
async function followSegments(): Promise<void> {
  for (const generation = answers.generation.peek(); generation === answers.generation.peek(); await visible()) {
    await pause(2000)
    if (!held.peek()) await readSegments().catch(() => undefined)
  }
}

/** A reader who was away longer than this many blocks continues at the head. */
const maxMissed = 1000n

/** Follows the head while the page is visible, and continues at its cursor when it is visible again. */
export async function startLive(): Promise<never> {
  let cursor: string | undefined
  for (;;) {
    await visible()
    following = new AbortController()
    const onChange = (): void => {
      if (document.hidden) following.abort()
    }
    document.addEventListener('visibilitychange', onChange)
    try {
      const seen = head.value
      if (seen !== undefined && !(await sameHistory(seen))) {
        cursor = undefined
        await beginAnew()
      } else {
        await readChain()
      }
      if (seen !== undefined && BigInt(head.value?.number ?? 0) - BigInt(seen.number) > maxMissed) cursor = undefined
      cursor = await followHead(cursor, following.signal)
    } catch (error) {
      if (error instanceof FeedError) cursor = undefined
      await (hasChain.value === false ? followSegments() : pause(1000))
    } finally {
      document.removeEventListener('visibilitychange', onChange)
    }
  }
}

// After a silence, the node may have another history.
silentSince.subscribe((since) => {
  if (since === undefined) return
  const ask = async (): Promise<void> => {
    const seen = head.value
    while (silentSince.value !== undefined) {
      await pause(1000)
      await rpc(hasChain.value ? 'eth_chainId' : 'log_segments').catch(() => undefined)
    }
    if (seen !== undefined && !(await sameHistory(seen).catch(() => true))) await beginAnew().catch(() => undefined)
    else beat.value++
  }
  void ask()
})
