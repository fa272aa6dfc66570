import { knownEvent } from '../abi/known.ts'
import { count } from '../format/number.ts'
import { useAnswer } from '../node/answers.ts'
import type { Event } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { paged, pageOf } from '../node/paged.ts'
import { place } from '../place.ts'
import { blockURL, transactionURL, withQuery } from '../url.ts'
import { Hash } from './Hash.tsx'
import { Shown } from './Shown.tsx'
import { Unknown } from './Unknown.tsx'
import { Value } from './Value.tsx'

const pageSize = 25

function Row({ event }: { event: Event }) {
  const known = knownEvent(event.topics, event.data, event.address)
  return (
    <tr data-row>
      <td>
        <a href={blockURL(BigInt(event.blockNumber))}>{count(event.blockNumber)}</a>
      </td>
      <td class="grow">
        {known ? (
          <>
            <b>{known.name}</b>{' '}
            {known.arguments.map((argument, i) => (
              <span key={i}>
                {i > 0 && ', '}
                {argument.name && <span class="dim">{argument.name}: </span>}
                <Value argument={argument} token={event.address} brief />
              </span>
            ))}
          </>
        ) : (
          <Unknown kind="event" id={event.topics[0]} data={event.data} />
        )}
      </td>
      <td class="num wide">
        <Hash hash={event.transactionHash} href={transactionURL(event.transactionHash)} />
      </td>
    </tr>
  )
}

/** The events of a contract, newest first. */
export function Events({ address }: { address: string }) {
  const cursor = place.value.query.get('cursor')
  const ask = () => paged<Event>((at) => pageOf('ledger_events', { address }, at, pageSize), cursor, pageSize)
  const answer = useAnswer(`events ${address} ${cursor}`, ask, cursor === null ? beat.value : 0)
  return (
    <Shown answer={answer} rows={10}>
      {({ items, next }) => (
        <>
          {items.length === 0 ? (
            <p class="sheet pad dim">It has emitted no event yet.</p>
          ) : (
            <div class="sheet">
              <table>
                <thead>
                  <tr>
                    <th>Block</th>
                    <th>Event</th>
                    <th class="num wide">Transaction</th>
                  </tr>
                </thead>
                <tbody>
                  {items.map((event) => (
                    <Row key={`${event.blockNumber} ${event.logIndex}`} event={event} />
                  ))}
                </tbody>
              </table>
            </div>
          )}
          {next !== null && (
            <p class="more">
              <a class="btn" href={withQuery(place.value.path, place.value.query, { cursor: next })}>
                Earlier events
              </a>
            </p>
          )}
        </>
      )}
    </Shown>
  )
}
