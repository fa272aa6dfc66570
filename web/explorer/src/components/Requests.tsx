import { momentInFull } from '../format/time.ts'
import { useAnswer } from '../node/answers.ts'
import type { Request } from '../node/forms.ts'
import { rpc } from '../node/rpc.ts'
import { Copy } from './Copy.tsx'
import { Section } from './Section.tsx'
import { Shown } from './Shown.tsx'
import { useEvery } from './useEvery.ts'

function Waiting({ request }: { request: Request }) {
  const expires = new Date(Number(BigInt(request.expires))) // the proposer chooses it, so it may be no date
  return (
    <div class="sheet pad" style={{ overflowWrap: 'anywhere' }}>
      <dl>
        <dt>Request</dt>
        <dd>
          {request.hash} <Copy value={request.hash} what="Copy the hash" /> <span class="tag">{request.state}</span>
        </dd>
        <dt>Changes</dt>
        <dd>
          {request.changes.map((line, i) => (
            <div key={i}>{line}</div>
          ))}
        </dd>
        <dt>Signed by</dt>
        <dd>
          {request.signedBy.join(', ') || 'nobody'}; {request.threshold} must sign
        </dd>
        {request.declinedBy.length > 0 && <dt>Declined by</dt>}
        {request.declinedBy.length > 0 && <dd>{request.declinedBy.join(', ')}</dd>}
        <dt>Expires</dt>
        <dd>{Number.isNaN(expires.getTime()) ? 'never' : momentInFull(expires)}</dd>
        {request.problem && <dt>Last attempt</dt>}
        {request.problem && <dd class="bad">✕ {request.problem}</dd>}
      </dl>
    </div>
  )
}

/** The requests for the next epoch. Without always, the section appears only while there are any. */
export function Requests({ always }: { always?: boolean }) {
  const answer = useAnswer('requests', () => rpc<Request[]>('log_requests'), useEvery(5000))
  const shown = answer.value?.filter(({ state }) => state === 'waiting' || state === 'approved' || state === 'declined') ?? []
  if (shown.length === 0 && !always) return null
  const advice = (
    <span class="dim small">
      This text comes from the node. Before you sign, read <code>ledgerd requests show HASH</code>.
    </span>
  )
  return (
    <Section title="Requests" aside={shown.length > 0 && advice}>
      <Shown answer={answer} rows={1}>
        {() => (shown.length === 0 ? <p class="sheet pad dim">No request waits for signatures.</p> : shown.map((request) => <Waiting key={request.hash} request={request} />))}
      </Shown>
    </Section>
  )
}
