import type { Hex } from './forms.ts'
import { slowRPC } from './rpc.ts'

/** A call, as go-ethereum's callTracer tells of it. */
export interface Frame {
  type: string
  from: Hex
  to?: Hex
  value?: Hex
  gas: Hex
  gasUsed: Hex
  input: Hex
  output?: Hex
  error?: string
  revertReason?: string
  calls?: Frame[]
  logs?: { address: Hex; topics: Hex[]; data: Hex; position: Hex }[]
}

export interface AccountState {
  balance?: Hex
  nonce?: number
  code?: Hex
  storage?: Record<Hex, Hex>
}

/** Everything that an execution did. */
export interface Trace {
  callTracer: Frame
  prestateTracer: { pre: Record<Hex, AccountState>; post: Record<Hex, AccountState> }
  keccak256PreimageTracer: Record<Hex, Hex>
}

const options = {
  tracer: 'muxTracer',
  tracerConfig: { callTracer: { withLog: true }, prestateTracer: { diffMode: true }, keccak256PreimageTracer: {} },
}

/** What an included transaction did, in one request. */
export const traceOf = (hash: string): Promise<Trace> => slowRPC<Trace>('debug_traceTransaction', hash, options)

/** What a call would do if it were sent now. */
export const previewOf = (call: object): Promise<Trace> => slowRPC<Trace>('debug_traceCall', call, 'latest', options)

/** A line of the tree: a call, or an event that it emitted. */
export interface Line {
  id: string
  depth: number
  parent: string | undefined
  frame: Frame
  /** Gas that the call used itself. */
  own: number
  /** The outermost call that failed and did not fail the transaction. */
  caught: boolean
  event?: { address: Hex; topics: Hex[]; data: Hex }
  children: number
}

/** The calls and events of an execution in their order. */
export function linesOf(root: Frame): Line[] {
  const lines: Line[] = []
  const visit = (frame: Frame, depth: number, parent: Line | undefined, id: string, lost: boolean): void => {
    const calls = frame.calls ?? []
    const logs = frame.logs ?? []
    const inner = calls.reduce((sum, c) => sum + Number(c.gasUsed), 0)
    const failed = frame.error !== undefined
    const line: Line = {
      id,
      depth,
      parent: parent?.id,
      frame,
      own: Math.max(0, Number(frame.gasUsed) - inner),
      caught: failed && !lost && depth > 0,
      children: calls.length + logs.length,
    }
    lines.push(line)
    for (let i = 0; i <= calls.length; i++) {
      logs.forEach((event, n) => {
        if (Number(event.position) === i) lines.push({ id: `${id}e${n}`, depth: depth + 1, parent: id, frame, own: 0, caught: false, event, children: 0 })
      })
      const call = calls[i]
      if (call !== undefined) visit(call, depth + 1, line, `${id}.${i}`, lost || failed)
    }
  }
  visit(root, 0, undefined, '0', false)
  return lines
}

/** The change of what an account holds. */
export interface Movement {
  account: Hex
  /** The token, or "ether". */
  asset: string
  amount: bigint
}

const transferTopic = '0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef'
const nobody = `0x${'0'.repeat(40)}`

/** What changed hands: the net amounts of ether and tokens by account. Reverted calls moved nothing. */
export function movements(root: Frame): Movement[] {
  const net = new Map<string, Movement>()
  const add = (account: Hex, asset: string, amount: bigint): void => {
    if (account.toLowerCase() === nobody) return
    const key = `${account.toLowerCase()} ${asset}`
    const old = net.get(key)
    net.set(key, { account, asset, amount: (old?.amount ?? 0n) + amount })
  }
  const move = (from: Hex, to: Hex, asset: string, amount: bigint): void => {
    add(from, asset, -amount)
    add(to, asset, amount)
  }
  const visit = (frame: Frame): void => {
    if (frame.error !== undefined) return
    const value = BigInt(frame.value ?? 0)
    if (value > 0n && frame.to !== undefined && frame.type !== 'DELEGATECALL') move(frame.from, frame.to, 'ether', value)
    for (const { address, topics, data } of frame.logs ?? []) {
      const [topic, from, to] = topics
      if (topic !== transferTopic || from === undefined || to === undefined) continue
      const amount = topics.length === 4 ? 1n : data.length === 66 ? BigInt(data) : 0n
      move(`0x${from.slice(26)}`, `0x${to.slice(26)}`, address.toLowerCase(), amount)
    }
    frame.calls?.forEach(visit)
  }
  visit(root)
  return [...net.values()].filter((m) => m.amount !== 0n)
}
