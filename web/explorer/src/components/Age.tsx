import { signal } from '@preact/signals'
import { age, ago } from '../format/time.ts'

/** Changes every second, while anybody looks. */
const second = signal(Date.now())
setInterval(() => {
  if (!document.hidden) second.value = Date.now()
}, 1000)

/** How long ago something was, in a cell or in a sentence; the exact time on hover. */
export function Age({ at, sentence }: { at: Date; sentence?: boolean }) {
  return (
    <time dateTime={at.toISOString()} title={at.toISOString()}>
      {(sentence ? ago : age)(at, new Date(Math.max(second.value, at.getTime())))}
    </time>
  )
}
