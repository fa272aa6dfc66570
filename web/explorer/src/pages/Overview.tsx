import { useState } from 'preact/hooks'
import { Age } from '../components/Age.tsx'
import { BlockTable } from '../components/BlockTable.tsx'
import { Choice } from '../components/Choice.tsx'
import { Engine, engineName } from '../components/Engine.tsx'
import { FirstSteps } from '../components/FirstSteps.tsx'
import { Health } from '../components/Health.tsx'
import { NewRows } from '../components/NewRows.tsx'
import { Plot } from '../components/Plot.tsx'
import { Shown, Waiting } from '../components/Shown.tsx'
import { TransactionTable } from '../components/TransactionTable.tsx'
import { useEvery } from '../components/useEvery.ts'
import { useRows } from '../components/useRows.ts'
import { count, counted, inWords, rate } from '../format/number.ts'
import { duration, moment } from '../format/time.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { blocksFrom } from '../node/blocks.ts'
import { turnBefore } from '../node/entries.ts'
import { type Hex, type LogStatus, type Segment, timeOf } from '../node/forms.ts'
import { beat, current, hasChain, head, logStatus, segments } from '../node/live.ts'
import { inStep, type Network, networkProgress, type Progress, stoppedOn } from '../node/members.ts'
import { rpc } from '../node/rpc.ts'
import { latencyAge, type Range, ranges, recentLatency, series, type Step } from '../node/series.ts'
import { type Listed, newestTransactions } from '../node/transactions.ts'
import { blocksURL, entryURL, transactionsURL } from '../url.ts'

/** What the first sentence says of the members. */
function membersInWords(members: Progress[]): string {
  const well = members.filter((m) => inStep(m) && stoppedOn(m).length === 0 && !m.problem && !m.uncounted).length
  if (members.length < 2) return members.some((m) => stoppedOn(m).length > 0) ? 'An application has stopped.' : ''
  if (well === 2 && members.length === 2) return 'Both members are in step.'
  if (well === members.length) return `All ${inWords(well).toLowerCase()} members are in step.`
  if (well === 0) return 'No member is in step.'
  return `${inWords(well)} of ${inWords(members.length).toLowerCase()} members ${well === 1 ? 'is' : 'are'} in step.`
}

/** Entries that may be ordered and not executed at the moment of the question. */
const stepTolerance = 20n

/** When a transaction is final, and what the engine needs for it. */
const finality = ({ needs }: Segment): string => `A ${hasChain.value ? 'transaction' : 'write'} is final once it is in the log, which needs ${needs}.`

/** What was before the last switch. */
function Before({ last, now }: { last: Segment; now: Segment }) {
  const turn = useAnswer(`turn ${now.epoch}`, () => turnBefore(now), beat.value)
  const pause = turn.value?.pause
  const changed = last.engine === now.engine ? 'the list of members or the parameters' : 'the engine'
  return (
    <>
      {' '}
      {last.engine === now.engine ? (
        'The last change was at'
      ) : (
        <>
          It was <Engine engine={last.engine}>{engineName(last.engine)}</Engine> until
        </>
      )}{' '}
      {moment(new Date(Number(BigInt(now.baseMilliTimestamp))))}, when the administrators changed {changed}
      {pause != null && `; the next entry came ${duration(pause)} later`}. <a href={entryURL(BigInt(now.base))}>See the switch</a>
    </>
  )
}

function Lead({ status, members }: { status: LogStatus; members: Progress[] }) {
  const now = current.value
  const last = segments.value.at(-2)
  if (now === undefined) return null
  if (status.noQuorum) {
    return (
      <>
        <h1 class="bad">✕ This node has no quorum, so writes fail. {membersInWords(members)}</h1>
        <p class="lead">
          The reason: {status.noQuorum}. Start the members that are missing. If they run, <code>ledgerd doctor</code> checks the links.
        </p>
      </>
    )
  }
  return (
    <>
      <h1>
        <Engine engine={now.engine}>{now.engine === 'local' ? 'This node' : engineName(now.engine)}</Engine> orders this {hasChain.value ? 'chain' : 'log'}
        {now.engine === 'local' ? ' alone' : ''}. {membersInWords(members)}
      </h1>
      <p class="lead">
        {finality(now)}
        {last && <Before last={last} now={now} />}
        {status.problem && <span class="bad"> ✕ {status.problem}</span>}
      </p>
    </>
  )
}

/** The way of a transaction: pool, log, ledger. */
function Way({ status, waiting, latency }: { status: LogStatus; waiting: number; latency: number | undefined }) {
  const behind = BigInt(status.tail) - 1n - BigInt(status.applied)
  const block = head.value
  const at = block && timeOf(block).getTime() > 0 ? timeOf(block) : undefined
  return (
    <div class="way" role="group" aria-label="The way of a transaction">
      <div>
        <span class="dim">Pool</span>
        <b>{count(waiting)}</b>waiting
      </div>
      <div class="arrow">
        {latency !== undefined && (
          <>
            <b>{duration(latency)}</b> until ordered and executed
          </>
        )}
      </div>
      <div>
        <span class="dim">Shared log</span>
        <b>{count(BigInt(status.tail) - 1n)}</b>
        <Engine engine={status.engine} />, epoch {count(status.epoch)}
      </div>
      <div class="arrow">
        {behind > stepTolerance ? (
          <>
            <b>{counted(behind, 'entry', 'entries')}</b> to execute
          </>
        ) : (
          'all executed'
        )}
      </div>
      <div>
        <span class="dim">Ledger</span>
        <b>{count(status.headBlock ?? 0)}</b>
        {at ? (
          <>
            blocks, the last <Age at={at} sentence />
          </>
        ) : (
          'blocks'
        )}
      </div>
    </div>
  )
}

const average = (steps: Step[], length: number, value: (step: Step) => number): number =>
  steps.reduce((sum, s) => sum + value(s), 0) / Math.max(1, steps.length * length)

/** The complete steps of a range without gaps: nothing happened in those that the node does not list. */
function filled(steps: Step[], from: number, to: number, length: number): Step[] {
  const byTime = new Map(steps.map((s) => [s.time, s]))
  const first = Math.max(from, (steps[0]?.time ?? from) - emptySteps * length)
  const start = first - (first % length)
  return Array.from({ length: Math.max(0, Math.floor((to - start) / length)) }, (_, i) => {
    const time = start + i * length
    return byTime.get(time) ?? { time, blocks: 0, transactions: 0, latency: null }
  })
}

/** Steps that are shown before the first one in which something happened. */
const emptySteps = 10

const rangeNames = [
  ['5min', '5 min'],
  ['hour', '1 h'],
  ['day', '1 day'],
  ['all', 'all'],
] as const

interface ChartsProps {
  range: Range
  setRange: (range: Range) => void
  steps: Step[]
  now: number
  /** As of recentLatency. */
  latency: number | undefined
}

function Charts({ range, setRange, steps, now, latency }: ChartsProps) {
  const { length, seconds } = ranges[range]
  const all = filled(steps, now - seconds, now, length)
  const times = all.map((s) => s.time)
  const perSecond = average(all.slice(-Math.max(5, Math.ceil(60 / length))), length, (s) => s.transactions)
  const timed = all.some((s) => s.latency !== null)
  const clock = (s: Step): string => moment(new Date(s.time * 1000))
  const rows = all.filter((_, i) => i % Math.ceil(all.length / 12) === 0)
  const choice = <Choice label="Time range" options={rangeNames} value={range} onChange={setRange} />
  return (
    <section class="charts">
      <div class="cols two">
        <div>
          <header>
            <h2>{rate(perSecond)} transactions a second</h2>
            {!timed && choice}
          </header>
          <Plot
            label={`Transactions a second: ${perSecond.toFixed(1)} now`}
            data={[times, all.map((s) => s.transactions / length)]}
            table={rows.map((s) => [clock(s), (s.transactions / length).toFixed(1)])}
          />
        </div>
        {timed && (
          <div>
            <header>
              <h2>{latency === undefined ? 'Time until final' : `Final after ${duration(latency)}`}</h2>
              <span class="dim small">thin line: 99 of 100</span>
              {choice}
            </header>
            <Plot
              label="Milliseconds until a transaction of this node is in a block"
              data={[times, all.map((s) => s.latency?.[0] ?? null), all.map((s) => s.latency?.[2] ?? null)]}
              table={rows.map((s) => [clock(s), s.latency === null ? 'none' : duration(s.latency[0])])}
            />
          </div>
        )}
      </div>
    </section>
  )
}

function Latest({ rows }: { rows: Listed[] }) {
  const list = useRows(rows, (row) => row.transaction.hash)
  if (rows.length === 0) return <FirstSteps />
  return (
    <section {...list.attention}>
      <header>
        <h2>Latest transactions</h2>
        {list.waiting > 0 ? <NewRows {...list} /> : <a href={transactionsURL}>All</a>}
      </header>
      <TransactionTable rows={list.rows} />
    </section>
  )
}

const transactionRows = 11
const blockRows = 5

/** What the node says of the chain right now, in one request. */
async function ask(): Promise<{ status: LogStatus; waiting: number; rows: Listed[]; blocks: Awaited<ReturnType<typeof blocksFrom>> }> {
  const newest = BigInt(head.peek()?.number ?? 0)
  const [status, pool, page, blocks] = await Promise.all([
    logStatus(),
    rpc<{ pending: Hex; queued: Hex }>('txpool_status'),
    newestTransactions(null, transactionRows),
    blocksFrom(newest, blockRows),
  ])
  return { status, waiting: Number(pool.pending) + Number(pool.queued), rows: page.items, blocks }
}

/** The first page of a network with a chain. every changes when the page should ask again. */
function WithChain({ network, every }: { network: Network | undefined; every: number }) {
  const [range, setRange] = useState<Range>('5min')
  const now = useAnswer('overview', ask, `${beat.value} ${every}`)
  const time = Math.floor(Date.now() / 1000)
  const steps = useAnswer(`series ${range}`, () => series(range, time), Math.floor(every / (range === '5min' ? 1 : 15)))
  const recent = useAnswer('latency', () => recentLatency(time), every).value
  const latency = now.value?.status.noQuorum || recent === undefined || time - recent.at > latencyAge ? undefined : recent.median
  return (
    <Shown answer={now} rows={12}>
      {({ status, waiting, rows, blocks }) => (
        <>
          <Lead status={status} members={network?.members ?? []} />
          <Way status={status} waiting={waiting} latency={latency} />
          {network && <Health status={status} network={network} />}
          {steps.value && BigInt(status.headBlock ?? 0) > 0n && <Charts range={range} setRange={setRange} steps={steps.value} now={time} latency={latency} />}
          <section class="cols">
            <div>
              <Latest rows={rows} />
            </div>
            <div>
              <section>
                <header>
                  <h2>Latest blocks</h2>
                  <a href={blocksURL}>All</a>
                </header>
                <BlockTable rows={blocks} />
              </section>
            </div>
          </section>
        </>
      )}
    </Shown>
  )
}

function WithoutChain({ network, every }: { network: Network | undefined; every: number }) {
  const answer = useAnswer('log', logStatus, every)
  return (
    <Shown answer={answer} rows={12}>
      {(status) => (
        <>
          <Lead status={status} members={network?.members ?? []} />
          {network && <Health status={status} network={network} />}
        </>
      )}
    </Shown>
  )
}

/** Who orders the log, how the applications and the members are, and what happened last on the chain. */
export function Overview() {
  useTitle('Overview')
  const every = useEvery(2000)
  const network = useAnswer('members', networkProgress, every).value
  if (hasChain.value === undefined) return <Waiting rows={12} />
  return hasChain.value ? <WithChain network={network} every={every} /> : <WithoutChain network={network} every={every} />
}
