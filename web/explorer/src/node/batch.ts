import { signal, type Signal } from '@preact/signals'
import { answers } from './answers.ts'

/** What one question may ask about. */
const maxKeys = 100

/** After this time in ms, somebody may have given another answer to the node, such as a name. */
const fresh = 30_000

interface Known<T> {
  value: Signal<T | undefined>
  asked: number
}

/**
 * Answers one question about many things, such as the names of addresses. The things that are asked for in one tick go to the node together.
 * A thing that the node does not know stays undefined.
 */
export function batched<T>(ask: (keys: string[]) => Promise<Map<string, T>>): (key: string) => Signal<T | undefined> {
  const known = new Map<string, Known<T>>()
  let waiting: string[] = []
  answers.generation.subscribe(() => known.clear())

  const send = (keys: string[]): void => {
    ask(keys).then(
      (found) => {
        for (const key of keys) {
          const at = known.get(key)
          const value = found.get(key)
          // The same answer again paints nothing.
          if (at && value !== undefined && JSON.stringify(value) !== JSON.stringify(at.value.peek())) at.value.value = value
        }
      },
      () => {
        for (const key of keys) known.delete(key) // the next paint asks again
      },
    )
  }

  const flush = (): void => {
    const keys = waiting
    waiting = []
    for (let i = 0; i < keys.length; i += maxKeys) send(keys.slice(i, i + maxKeys))
  }

  return (key) => {
    let at = known.get(key)
    if (at === undefined || Date.now() - at.asked > fresh) {
      at = { value: at?.value ?? signal<T | undefined>(undefined), asked: Date.now() }
      known.set(key, at)
      if (waiting.push(key) === 1) queueMicrotask(flush)
    }
    return at.value
  }
}
