import { useMemo, useState } from 'preact/hooks'
import { ChainText } from '../components/ChainText.tsx'
import { DataPage } from '../components/DataPage.tsx'
import { Field, Filter, Select } from '../components/Filter.tsx'
import { Shown } from '../components/Shown.tsx'
import { Table } from '../components/Table.tsx'
import { count } from '../format/number.ts'
import { visible } from '../format/text.ts'
import { momentInFull } from '../format/time.ts'
import { useAnswer } from '../node/answers.ts'
import { type AuditEvent, AuditSearch } from '../node/audit.ts'
import { segments } from '../node/live.ts'
import { place } from '../place.ts'
import { entryURL } from '../url.ts'

const pageSize = 100
/** A longer list needs a narrower search. */
const maxEvents = 1000
const maxGaps = 10

const periods = [
  ['', 'Any time'],
  ['1', 'Last hour'],
  ['24', 'Last day'],
  ['168', 'Last week'],
  ['720', 'Last 30 days'],
] as const

const withOwner = (name: string | undefined, organisation: string | undefined): string => (!name ? '–' : visible(organisation && organisation !== name ? `${name} (${organisation})` : name, 100))
const clientOf = (e: AuditEvent): string => `${withOwner(e.client, e.organisation)}${e.uncertain ? '?' : ''}`
const nodeOf = (e: AuditEvent): string => `${withOwner(e.node, e.nodeOrganisation)}${e.observer ? ` for ${visible(e.observer)}` : ''}`

function Action({ event: e }: { event: AuditEvent }) {
  return (
    <>
      <span class="dim">{e.app}</span> {visible(e.kind)} {e.withheld ? <span class="tag">withheld</span> : e.resource && <ChainText text={e.resource} length={200} />}{' '}
      {e.outcome !== 'done' && <span class={e.outcome === 'refused' ? 'tag no' : 'tag'}>{e.outcome}</span>} {e.abandoned && <span class="tag no">abandoned</span>}
      <div class="narrow dim small">
        {momentInFull(new Date(e.time))}, {e.client && `${clientOf(e)} `}at {nodeOf(e)}
      </div>
    </>
  )
}

function Events({ apps, asked }: { apps: string[]; asked: URLSearchParams }) {
  const [steps, setSteps] = useState(1)
  const search = useMemo(() => {
    const hours = Number(periods.find(([value]) => value === asked.get('hours'))?.[0])
    const fields = ['client', 'organisation', 'kind', 'resource'].map((name) => [name, asked.get(name) ?? undefined])
    return new AuditSearch(apps, { ...Object.fromEntries(fields), since: hours > 0 ? new Date(Date.now() - hours * 3_600_000) : undefined })
  }, [])
  const answer = useAnswer(`audit ${asked}`, () => search.newest(Math.min(maxEvents, steps * pageSize)), steps)
  return (
    <Shown answer={answer} rows={12}>
      {({ events, gaps, more, unfinished }) => (
        <>
          <Table
            label="Writes"
            rows={events}
            empty={more ? 'No write matches so far.' : 'No write matches. A table is named DATABASE.SCHEMA.TABLE, and a prefix ends with *.'}
            foot={more && events.length === maxEvents && 'Narrow the search to see older writes'}
            columns={[
              ['LSN', (e) => (e.abandoned ? count(e.lsn) : <a href={entryURL(e.lsn)}>{count(e.lsn)}</a>), 'mono'],
              ['Time', (e) => momentInFull(new Date(e.time)), 'dim wide'],
              ['Node', nodeOf, 'wide'],
              ['Client', clientOf, 'wide'],
              ['Write', (e) => <Action event={e} />, 'grow whole'],
            ]}
          />
          {unfinished.length > 0 && <p class="below dim">The search has not reached the beginning of the trail of {unfinished.join(', ')}, so older matches may be missing.</p>}
          {more && (events.length < maxEvents || unfinished.length > 0) && (
            <p class="more">
              <button type="button" class="btn" onClick={() => setSteps(steps + 1)}>
                Older writes
              </button>
            </p>
          )}
          {gaps.slice(0, maxGaps).map(({ app, first, last }) => (
            <p key={`${app} ${first}`} class="beware">
              This node has no complete trail of {app} from LSN {count(first)} to {count(last)}. Another node may have it.
            </p>
          ))}
          {gaps.length > maxGaps && <p class="beware">There are {count(gaps.length - maxGaps)} further gaps.</p>}
        </>
      )}
    </Shown>
  )
}

/** Who has written what. The node logs each search, so the page does not repeat it by itself. */
export function Audit() {
  const { query } = place.value
  // The trail of a removed application stays.
  const all = [...new Set(['log', ...segments.value.flatMap(({ apps }) => Object.keys(apps))])].filter((app) => app !== 'atomic').sort()
  const apps = all.filter((app) => app === (query.get('app') ?? app))
  const visit = useMemo(() => Math.random(), [place.value]) // the same search again shows the newer writes
  return (
    <DataPage title="Audit trail" lead="Who has written what, newest first. The node has signed the write; the client is that node's claim.">
      <Filter action="Search">
        <Select name="app" label="Application" options={[['', 'All applications'], ...all.map((app) => [app, app] as const)]} />
        <Select name="hours" label="Period" options={periods} />
        <Field name="client" label="Client" />
        <Field name="organisation" label="Organisation" />
        <Field name="kind" label="Kind" hint="Kind, as delete" />
        <Field name="resource" label="Resource" hint="Name, or prefix*" />
      </Filter>
      <Events key={`${visit} ${apps}`} apps={apps} asked={query} />
    </DataPage>
  )
}
