import { signal } from '@preact/signals'

interface Call {
  method: string
  params: unknown[]
  resolve: (value: unknown) => void
  reject: (error: Error) => void
}

interface Reply {
  id: number
  result?: unknown
  error?: { code: number; message: string; data?: unknown }
}

/** The node's answer to a call that it could not serve. */
export class RpcError extends Error {
  override readonly name = 'RpcError'
  readonly code: number
  readonly data: unknown

  constructor(code: number, message: string, data?: unknown) {
    super(message)
    this.code = code
    this.data = data
  }

  /** The node has too much to do; the same call succeeds later. */
  get busy(): boolean {
    return this.code === -32005
  }
}

/** The request did not reach the node, or no answer came. */
export class NoAnswerError extends Error {
  override readonly name = 'NoAnswerError'
}

/** Since when the node does not answer. */
export const silentSince = signal<Date | undefined>(undefined)

/** Whether the node wants a token. */
export const signedOut = signal(false)

let signIns = 0

/** Notes that the browser has a new session. A refusal of an earlier request says nothing about it. */
export function signedIn(): void {
  signIns++
  signedOut.value = false
}

const maxBatch = 100
let waiting: Call[] = []

/** Calls a method of the node. All calls of one tick go in one request. */
export function rpc<T>(method: string, ...params: unknown[]): Promise<T> {
  return new Promise((resolve, reject) => {
    const call = { method, params, resolve: resolve as (value: unknown) => void, reject }
    if (waiting.push(call) === 1) queueMicrotask(sendWaiting)
  })
}

/** rpc for a call that takes long: it goes in a request of its own, so that the others do not wait for it. */
export function slowRPC<T>(method: string, ...params: unknown[]): Promise<T> {
  return new Promise((resolve, reject) => {
    void send([{ method, params, resolve: resolve as (value: unknown) => void, reject }])
  })
}

function sendWaiting(): void {
  const calls = waiting
  waiting = []
  for (let i = 0; i < calls.length; i += maxBatch) void send(calls.slice(i, i + maxBatch))
}

async function send(calls: Call[]): Promise<void> {
  try {
    for (const reply of await post(calls)) {
      const call = calls[reply.id]
      if (reply.error) call?.reject(new RpcError(reply.error.code, reply.error.message, reply.error.data))
      else call?.resolve(reply.result)
    }
  } catch (error) {
    for (const call of calls) call.reject(error as Error)
  }
}

async function post(calls: Call[]): Promise<Reply[]> {
  const body = JSON.stringify(calls.map(({ method, params }, id) => ({ jsonrpc: '2.0', id, method, params })))
  const session = signIns
  let response: Response
  try {
    response = await fetch('/', { method: 'POST', headers: { 'content-type': 'application/json' }, body })
  } catch (cause) {
    silentSince.value ??= new Date()
    throw new NoAnswerError('the node does not answer', { cause })
  }
  silentSince.value = undefined
  if (response.status === 401 && session === signIns) signedOut.value = true
  if (response.status === 429 || response.status === 503) throw new RpcError(-32005, 'the node is busy')
  if (!response.ok) throw new Error(`the node answered ${response.status}: ${(await response.text()).trim()}`)
  const answer = (await response.json()) as Reply[] | Reply
  return Array.isArray(answer) ? answer : calls.map((_, id) => ({ ...answer, id }))
}
