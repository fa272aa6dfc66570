import { useEffect, useState } from 'preact/hooks'
import { held } from '../node/live.ts'

/** Counts up after every interval while the page is visible and not held. */
export function useEvery(ms: number): number {
  const [n, setN] = useState(0)
  useEffect(() => {
    const timer = setInterval(() => {
      if (!document.hidden && !held.peek()) setN((old) => old + 1)
    }, ms)
    return () => clearInterval(timer)
  }, [ms])
  return n
}
