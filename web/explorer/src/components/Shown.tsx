import type { ComponentChildren } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { Answer } from '../node/answers.ts'
import { Refused } from './Obstacle.tsx'

const patience = 200
const widths = [
  [24, 92, 210, 88],
  [24, 120, 164, 88],
  [24, 84, 240, 88],
  [24, 110, 150, 88],
]

/** Rows of the final height, if the answer takes longer than a reader notices. */
export function Waiting({ rows }: { rows: number }) {
  const [late, setLate] = useState(false)
  useEffect(() => {
    const timer = setTimeout(() => setLate(true), patience)
    return () => clearTimeout(timer)
  }, [])
  return (
    <div class={late ? 'sheet wait' : 'sheet wait early'} role="progressbar" aria-busy="true" aria-label="Loading">
      {Array.from({ length: rows }, (_, row) => (
        <div key={row}>
          {widths[row % widths.length]?.map((width, i) => (
            <i key={i} style={{ width }} />
          ))}
        </div>
      ))}
    </div>
  )
}

/** An answer of the node, or what there is instead of it. */
export function Shown<T>({ answer, rows = 4, children }: { answer: Answer<T>; rows?: number; children: (value: T) => ComponentChildren }) {
  if (answer.value !== undefined) return <>{children(answer.value)}</>
  if (answer.error !== undefined) return <Refused error={answer.error} again={answer.again} />
  return <Waiting rows={rows} />
}
