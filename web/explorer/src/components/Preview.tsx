import { knownEvent } from '../abi/known.ts'
import { amount, count, ether } from '../format/number.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { tokenOf } from '../node/tokens.ts'
import { linesOf, movements, previewOf, type Trace } from '../node/trace.ts'
import { ChainText } from './ChainText.tsx'
import { Reason } from './Reason.tsx'
import { Value } from './Value.tsx'

function Event({ address, topics, data }: { address: Hex; topics: Hex[]; data: Hex }) {
  const known = knownEvent(topics, data, address)
  if (known === undefined) return <code>{topics[0]?.slice(0, 10)}</code>
  return (
    <>
      {known.name}(
      {known.arguments.map((argument, i) => (
        <span key={i}>
          {i > 0 && ', '}
          <Value argument={argument} token={address} brief />
        </span>
      ))}
      )
    </>
  )
}

/** What the sender would gain or lose. */
function Movement({ asset, value }: { asset: string; value: bigint }) {
  const token = asset === 'ether' ? undefined : tokenOf(asset)
  return (
    <>
      {value > 0n ? '+' : ''}
      {asset === 'ether' ? ether(value) : amount(value, token?.decimals ?? 0)} {token?.symbol && <ChainText text={token.symbol} length={16} />}
    </>
  )
}

const maxEvents = 5

function Outcome({ trace, from, free }: { trace: Trace; from: Hex; free: boolean }) {
  const root = trace.callTracer
  if (root.error !== undefined) {
    return (
      <p>
        <b>If it were sent now it would fail.</b>{' '}
        <span class="bad">
          ✕ <Reason data={root.output} at={root.to ?? null} said={root.error} />
        </span>
      </p>
    )
  }
  const events = linesOf(root).flatMap((line) => line.event ?? [])
  const mine = movements(root).filter((m) => m.account.toLowerCase() === from.toLowerCase())
  return (
    <>
      <p>
        <b>If it were sent now it would succeed.</b>
      </p>
      <dl>
        {events.length > 0 && <dt>{events.length === 1 ? 'Event' : 'Events'}</dt>}
        {events.length > 0 && (
          <dd>
            {events.slice(0, maxEvents).map((event, i) => (
              <div key={i}>
                <Event {...event} />
              </div>
            ))}
            {events.length > maxEvents && <span class="dim">and {count(events.length - maxEvents)} more</span>}
          </dd>
        )}
        {mine.length > 0 && <dt>You</dt>}
        {mine.length > 0 && (
          <dd>
            {mine.map((m) => (
              <div key={m.asset}>
                <Movement asset={m.asset} value={m.amount} />
              </div>
            ))}
          </dd>
        )}
        <dt>Gas</dt>
        <dd>
          {count(root.gasUsed)}
          {free && ', free'}
        </dd>
      </dl>
    </>
  )
}

/** Executes a call on the newest state without sending it. */
export function Preview({ from, to, data, value }: { from: Hex; to: string; data: Hex; value: bigint }) {
  const call = { from, to, data, value: `0x${value.toString(16)}` }
  const answer = useAnswer(
    `preview ${JSON.stringify(call)}`,
    async () => ({ trace: await previewOf(call), price: BigInt(await rpc<Hex>('eth_gasPrice')) }),
    beat.value,
  )
  return (
    <div class="would" role="status">
      {answer.value ? (
        <Outcome trace={answer.value.trace} from={from} free={answer.value.price === 0n} />
      ) : answer.error ? (
        <p class="bad">✕ {answer.error.message}</p>
      ) : (
        <p class="dim">Trying it …</p>
      )}
    </div>
  )
}
