import { useEffect } from 'preact/hooks'
import { beat } from '../node/live.ts'
import { useEvery } from './useEvery.ts'

/** Asks again with every new head, and every other second, until it is done. */
export function useUntil(done: boolean, again: () => void): void {
  const n = useEvery(2000)
  const head = beat.value
  useEffect(() => {
    if (!done) again()
  }, [done, n, head])
}
