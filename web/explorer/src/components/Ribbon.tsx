import { count } from '../format/number.ts'
import { here } from '../here.ts'
import type { Segment } from '../node/forms.ts'
import { head, segments, tail } from '../node/live.ts'
import { entryURL } from '../url.ts'
import { engineClass } from './Engine.tsx'

/** The number of entries in a segment. The last one ends at the tail, or after a newer block. */
export function lengthOf(segment: Segment): number {
  const end = segment.end === null ? Math.max(Number(tail.value), Number(head.value?.logSequenceNumber ?? 0) + 1) : Number(segment.end)
  return Math.max(1, end - Number(segment.base))
}

/** The whole log in the colours of its engines, with the place of the page in it. */
export function Ribbon() {
  const all = segments.value
  const total = all.reduce((sum, segment) => sum + lengthOf(segment), 0)
  const lsn = here.value
  const at = lsn === undefined || total === 0 ? undefined : Math.min(100, Math.max(0, (100 * Number(lsn)) / total))
  return (
    <nav class="ribbon" aria-label="The shared log">
      {all.map((segment) => (
        <a
          key={segment.epoch}
          class={engineClass(segment.engine)}
          style={{ flex: lengthOf(segment) / total }}
          href={entryURL(BigInt(segment.base))}
          aria-label={`Epoch ${BigInt(segment.epoch)}, ${segment.engine}`}
          title={`Epoch ${BigInt(segment.epoch)}, ${segment.engine}`}
        />
      ))}
      {at !== undefined && lsn !== undefined && (
        <span class={`here ${at < 8 ? 'left' : at > 92 ? 'right' : ''}`} style={{ left: `${at}%` }}>
          LSN {count(lsn)}
        </span>
      )}
    </nav>
  )
}
