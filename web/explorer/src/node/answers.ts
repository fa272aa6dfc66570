import { signal } from '@preact/signals'
import { useEffect, useRef, useState } from 'preact/hooks'
import { NoAnswerError, RpcError, silentSince } from './rpc.ts'

/** What the node has said to a question of a page. */
export interface Answer<T> {
  value?: T
  error?: Error
  /** Asks again after an error. */
  again: () => void
}

const maxAnswers = 500

/** The answers by question, so that a page that is opened again shows at once what it showed before. */
class Answers {
  #byKey = new Map<string, unknown>()
  /** Changes when all answers became wrong. */
  readonly generation = signal(0)

  get(key: string): unknown {
    return this.#byKey.get(key)
  }

  set(key: string, value: unknown): void {
    this.#byKey.delete(key)
    this.#byKey.set(key, value)
    if (this.#byKey.size > maxAnswers) this.#byKey.delete(this.#byKey.keys().next().value as string)
  }

  clear(): void {
    this.#byKey.clear()
    this.generation.value++
  }
}

export const answers = new Answers()

/** A question that is on its way. */
interface Flight {
  key: string
  /** The page has asked again meanwhile. */
  again: boolean
}

const busyPause = 1000

/**
 * Asks the node. key names the question; a new one shows nothing of the old answer. A new value of refresh asks again, and the old answer stays
 * until the new one is there. There is one request at a time, so a slow node still answers a page that asks often. A busy node is asked again,
 * and so is one that was silent.
 */
export function useAnswer<T>(key: string, ask: () => Promise<T>, refresh?: unknown): Answer<T> {
  const [state, setState] = useState<{ key: string; value?: T; error?: Error }>({ key })
  const [attempt, setAttempt] = useState(0)
  const flight = useRef<Flight | undefined>(undefined)
  const silent = silentSince.value !== undefined
  const generation = answers.generation.value
  const again = (): void => setAttempt((n) => n + 1)

  useEffect(() => {
    if (flight.current?.key === key) {
      flight.current.again = true
      return
    }
    const mine: Flight = { key, again: false }
    flight.current = mine
    const land = (next: { value: T } | { error: Error }): void => {
      if (flight.current !== mine) return
      flight.current = undefined
      const { error } = next as { error?: Error }
      if (error === undefined) answers.set(key, (next as { value: T }).value)
      if (error instanceof RpcError && error.busy) setTimeout(again, busyPause)
      else if (!(error instanceof NoAnswerError)) setState({ key, ...next })
      if (mine.again) again()
    }
    ask().then(
      (value) => land({ value }),
      (error: Error) => land({ error }),
    )
  }, [key, refresh, attempt, silent, generation])

  useEffect(
    () => () => {
      flight.current = undefined
    },
    [],
  )

  if (state.key === key && ('value' in state || state.error !== undefined)) return { ...state, again }
  const known = answers.get(key) as T | undefined
  return known === undefined ? { again } : { value: known, again }
}
