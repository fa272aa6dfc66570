import { counted } from '../format/number.ts'
import { moment } from '../format/time.ts'
import type { Segment } from '../node/forms.ts'
import { segments } from '../node/live.ts'
import { entryURL } from '../url.ts'
import { engineClass } from './Engine.tsx'
import { lengthOf } from './Ribbon.tsx'

export type Scale = 'entries' | 'time'

const timeOf = (segment: Segment): number => Number(BigInt(segment.baseMilliTimestamp))

/** What a segment has that the one before had not, besides its engine. */
function change(before: Segment | undefined, segment: Segment): string {
  if (before === undefined) return ''
  const more = segment.members.length - before.members.length
  if (more === 0) return ''
  return `, ${counted(Math.abs(more), more > 0 ? 'more member' : 'member less', more > 0 ? 'more members' : 'members less')}`
}

function span(segment: Segment, next: Segment | undefined): string {
  const from = timeOf(segment)
  const began = from === 0 ? 'from the beginning' : `since ${moment(new Date(from))}`
  if (next === undefined) return began
  const until = moment(new Date(timeOf(next)))
  return from === 0 ? `until ${until}` : `${moment(new Date(from))} to ${until}`
}

/** The segments of the log to scale; the one that is looked at is larger. */
export function LogLine({ scale, epoch, began }: { scale: Scale; epoch: bigint; began: number }) {
  const all = segments.value
  const length = (segment: Segment, next: Segment | undefined): number =>
    scale === 'entries' ? lengthOf(segment) : Math.max(1, (next ? timeOf(next) : Date.now()) - (timeOf(segment) || began))
  return (
    <nav class="line" aria-label="Segments, oldest first">
      {all.map((segment, i) => {
        const next = all[i + 1]
        const last = next === undefined
        return (
          <a
            key={segment.epoch}
            class={`piece ${engineClass(segment.engine)}`}
            style={{ flex: length(segment, next) }}
            href={entryURL(BigInt(segment.base))}
            aria-current={BigInt(segment.epoch) === epoch ? 'true' : undefined}
          >
            <b>{segment.engine}</b>
            <small>
              epoch {String(BigInt(segment.epoch))}, {span(segment, next)}
              {change(all[i - 1], segment)}
            </small>
            <small>
              {counted(lengthOf(segment), 'entry', 'entries')}
              {last && ' so far'}
            </small>
          </a>
        )
      })}
    </nav>
  )
}
