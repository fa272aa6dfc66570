import type { ComponentChildren } from 'preact'
import { Choice } from '../components/Choice.tsx'
import { DataPage } from '../components/DataPage.tsx'
import { Plot } from '../components/Plot.tsx'
import { Section } from '../components/Section.tsx'
import { Shown } from '../components/Shown.tsx'
import { Table } from '../components/Table.tsx'
import { useEvery } from '../components/useEvery.ts'
import { count, rate } from '../format/number.ts'
import { clockTime, duration } from '../format/time.ts'
import { useAnswer } from '../node/answers.ts'
import { rpc } from '../node/rpc.ts'
import { type Counts, quantile, requestsOf, sum, type Traffic as History } from '../node/traffic.ts'
import { go, place } from '../place.ts'
import { trafficURL, withQuery } from '../url.ts'

const names = new Map([
  ['jsonrpc', 'JSON-RPC'],
  ['jsonrpc-websocket', 'JSON-RPC, WebSocket'],
  ['feed', 'Feed'],
  ['etcd', 'etcd'],
  ['etcd-json', 'etcd, JSON'],
  ['zookeeper', 'ZooKeeper'],
  ['kafka', 'Kafka'],
  ['postgres', 'PostgreSQL'],
  ['sql', 'SQL, database ledger'],
  ['http', 'HTTP'],
])

const nameOf = (protocol: string): string => names.get(protocol) ?? protocol

const spans = [
  ['300', '5 min'],
  ['3600', '1 h'],
  ['86400', '1 day'],
] as const

const urlWith = (changes: Record<string, string>): string => withQuery(trafficURL, place.value.query, changes)

function Charts({ history: { steps, bounds }, protocol }: { history: History; protocol: string }) {
  const all = steps.map(({ end, seconds, protocols }) => ({ end, seconds, counts: sum([protocols[protocol]]) }))
  type Line = (counts: Counts, seconds: number) => number | null
  const chart = (title: string, note: string, ...lines: [Line, ...Line[]]) => (
    <div>
      <header>
        <h2>{title}</h2>
        <span class="dim small">{note}</span>
      </header>
      <Plot
        label={`${nameOf(protocol)}: ${title}`}
        data={[all.map(({ end }) => end / 1000), ...lines.map((line) => all.map(({ counts, seconds }) => line(counts, seconds)))]}
        table={all
          .filter((_, i) => i % Math.ceil(all.length / 12) === 0)
          .map(({ end, counts, seconds }) => [clockTime(new Date(end)), lines[0](counts, seconds)?.toFixed(1) ?? 'none'])}
      />
    </div>
  )
  return (
    <Section title={`${nameOf(protocol)} over time`}>
      {all.length < 2 ? (
        <p class="sheet pad dim">The node has run too briefly for a chart of this range.</p>
      ) : (
        <div class="charts cols thirds">
          {chart('Requests a second', '', (c, seconds) => requestsOf(c) / seconds)}
          {chart('Failed a second', 'thin line: refused', (c, seconds) => c.failed / seconds, (c, seconds) => c.refused / seconds)}
          {chart('Median, in ms', 'thin line: 99 of 100', (c) => quantile(c, bounds, 0.5), (c) => quantile(c, bounds, 0.99))}
        </div>
      )}
    </Section>
  )
}

function Protocols({ history, choice }: { history: History; choice: ComponentChildren }) {
  const { steps, bounds } = history
  const last = steps.at(-1)
  const seen = new Set(steps.flatMap(({ protocols }) => Object.keys(protocols)))
  const rows = [...new Set([...names.keys(), ...seen])].filter((protocol) => seen.has(protocol)).map((protocol) => ({ protocol, ...sum(steps.map(({ protocols }) => protocols[protocol])) }))
  const chosen = rows.find(({ protocol }) => protocol === place.value.query.get('protocol'))?.protocol ?? rows[0]?.protocol
  const within = (part: number) => (counts: Counts) => {
    const ms = quantile(counts, bounds, part)
    return ms === null ? '–' : duration(ms)
  }
  return (
    <>
      <Section title={`The last ${duration(1000 * steps.reduce((total, { seconds }) => total + seconds, 0))}`} aside={choice}>
        <Table
          label="Protocols"
          rows={rows}
          empty="No request has reached this node in this time."
          columns={[
            [
              'Protocol',
              ({ protocol }) => (
                <a href={urlWith({ protocol })} aria-current={protocol === chosen ? 'true' : undefined} data-stay>
                  {nameOf(protocol)}
                </a>
              ),
              'whole-words',
            ],
            ['A second, now', ({ protocol }) => rate(last ? requestsOf(sum([last.protocols[protocol]])) / last.seconds : 0), 'num wide'],
            ['Requests', (c) => count(requestsOf(c)), 'num'],
            ['Refused', (c) => count(c.refused), 'num'],
            ['Failed', (c) => <span class={c.failed > 0 ? 'bad' : undefined}>{count(c.failed)}</span>, 'num'],
            ['Median', within(0.5), 'num'],
            ['99 of 100', within(0.99), 'num wide'],
          ]}
        />
      </Section>
      {chosen !== undefined && <Charts history={history} protocol={chosen} />}
    </>
  )
}

/** Rates, errors and latency of this node, by protocol. */
export function Traffic() {
  const span = spans.find(([seconds]) => seconds === place.value.query.get('span'))?.[0] ?? '300'
  const answer = useAnswer(`traffic ${span}`, () => rpc<History>('log_traffic', Number(span)), useEvery(5000))
  const choice = <Choice label="Time range" options={spans} value={span} onChange={(next) => go(urlWith({ span: next }), { replace: true })} />
  return (
    <DataPage title="Traffic" lead="The requests at this node, including the explorer's own. Refused means that the request was at fault, and failed that the node could not serve it.">
      <Shown answer={answer} rows={6}>
        {(history) => <Protocols history={history} choice={choice} />}
      </Shown>
    </DataPage>
  )
}
