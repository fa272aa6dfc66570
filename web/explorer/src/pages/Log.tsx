import { Fragment } from 'preact'
import { useState } from 'preact/hooks'
import { Choice } from '../components/Choice.tsx'
import { Copy } from '../components/Copy.tsx'
import { Engine, engineClass, engineName } from '../components/Engine.tsx'
import { EntryTable } from '../components/EntryTable.tsx'
import { LogLine, type Scale } from '../components/LogLine.tsx'
import { Networks } from '../components/Networks.tsx'
import { Requests } from '../components/Requests.tsx'
import { Shown } from '../components/Shown.tsx'
import { useEvery } from '../components/useEvery.ts'
import { count, counted, size } from '../format/number.ts'
import { duration, momentInFull } from '../format/time.ts'
import { useHere, useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { appsOf, entriesIn, type Entry, turnBefore } from '../node/entries.ts'
import type { Hex, LogStatus, Member, Segment } from '../node/forms.ts'
import { beat, held, logStatus, segments, toggleHold } from '../node/live.ts'
import { inStep, networkProgress, type Progress } from '../node/members.ts'
import { rpc } from '../node/rpc.ts'
import { foldTicks } from '../node/ticks.ts'
import { go, place } from '../place.ts'
import { entryURL, logURL, withQuery } from '../url.ts'

/** The window of entries to which "who has what" refers. */
const trackLength = 1000

function Track({ member, engine }: { member: Progress; engine: string }) {
  const behind = Math.min(trackLength, Number(member.lag ?? 0))
  return (
    <span class={`track ${engineClass(engine)}`}>
      <i style={{ width: `${100 - (100 * behind) / trackLength}%`, ...(inStep(member) ? {} : { background: 'var(--bad)' }) }} />
    </span>
  )
}

function standing(member: Progress): string {
  if (!member.reachable) return '✕ no answer'
  if (member.lag === null) return 'present'
  return BigInt(member.lag) === 0n ? 'has all' : `${count(member.lag)} behind`
}

function Members({ members, engine }: { members: Progress[]; engine: string }) {
  return (
    <section>
      <header>
        <h2>Who has what</h2>
        <span class="dim small">left: {count(trackLength)} entries ago, right: the tail</span>
      </header>
      <div class="sheet">
        {members.map((m) => (
          <div key={m.name} class="m">
            <span class="dim">{count(m.id)}</span>
            <span>
              {m.name} {m.self && <span class="tag">this node</span>} {m.leads && <span class={`tag engine ${engineClass(engine)}`}>proposes</span>}{' '}
              {m.problem && <span class="tag no">{m.problem}</span>}
            </span>
            <Track member={m} engine={engine} />
            <span class={inStep(m) ? 'num dim' : 'num bad'}>{standing(m)}</span>
          </div>
        ))}
      </div>
    </section>
  )
}

function Authors({ status: { authors, budget } }: { status: LogStatus }) {
  if (!authors) return null
  return (
    <section>
      <header>
        <h2>Who writes what</h2>
        <span class="dim small">since this node started</span>
      </header>
      <div class="sheet pad">
        <dl>
          {authors.map((a) => (
            <Fragment key={`${a.member} ${a.observer}`}>
              <dt>{a.observer ? `${a.observer} through ${a.member}` : a.member}</dt>
              <dd>
                {counted(BigInt(a.records), 'record')}, {size(a.bytes)}, {duration(Number(a.workMillis))} of work{' '}
                {a.limited && <span class="tag no">at the limit of its budget</span>}
              </dd>
            </Fragment>
          ))}
          {budget && <dt>Each member may</dt>}
          {budget && (
            <dd class="dim">
              add {size(budget.bytes)} a second, and cause {duration(Number(budget.workMillis))} of work a second in each application
            </dd>
          )}
        </dl>
      </div>
    </section>
  )
}

/** The members or log servers of a segment with their zones. With a status, the missing ones are marked. */
function Nodes({ title, nodes, status }: { title: string; nodes: Member[]; status: LogStatus | undefined }) {
  if (nodes.length === 0) return null
  const missing = (name: string): boolean => status?.loglet.members?.some((m) => m.name === name && m.state === 'missing') ?? false
  return (
    <>
      <dt>{title}</dt>
      <dd>
        {nodes.map(({ name, zone }, i) => (
          <span key={name}>
            {i > 0 && ', '}
            {name}
            {zone && <span class="dim"> in {zone}</span>}
            {missing(name) && <span class="bad"> ✕ missing</span>}
          </span>
        ))}
      </dd>
    </>
  )
}

function Epoch({ segment, before, status }: { segment: Segment; before: Segment | undefined; status: LogStatus }) {
  const turn = useAnswer(`turn ${segment.epoch}`, async () => (before ? turnBefore(segment) : null), segment.end === null ? beat.value : 0)
  const { seal, pause } = turn.value ?? {}
  const began = Number(BigInt(segment.baseMilliTimestamp))
  const signers = seal?.seal?.signers.map((s) => s.name || `${s.key.slice(0, 10)}…`)
  const now = segment.end === null
  const organisations = (segment.organisations ?? []).map(({ name, nodes }) => (nodes?.join() === name ? name : `${name} with ${nodes?.join(', ') ?? 'no node'}`))
  const params = Object.entries(segment.params).map(([name, value]) => `${name}=${value}`)
  return (
    <section>
      <header>
        <h2>Epoch {count(segment.epoch)}</h2>
        {before?.proof && (
          <span class="small dim">
            Proof of its beginning <Copy value={before.proof} what="Copy the proof" />
          </span>
        )}
      </header>
      <div class="sheet pad">
        <dl>
          <dt>Engine</dt>
          <dd>
            <Engine engine={segment.engine} />
          </dd>
          <dt>Began</dt>
          <dd>{before ? momentInFull(new Date(began)) : 'with the network'}</dd>
          {pause != null && <dt>First entry</dt>}
          {pause != null && (
            <dd>
              <a href={entryURL(BigInt(segment.base))}>{count(segment.base)}</a>, {duration(pause)} after the Seal
            </dd>
          )}
          {params.length > 0 && <dt>Parameters</dt>}
          {params.length > 0 && <dd>{params.join(', ')}</dd>}
          <dt>Needs</dt>
          <dd>{segment.needs}</dd>
          <dt>Survives</dt>
          <dd>{segment.survives}</dd>
          {organisations.length > 1 && <dt>Organisations</dt>}
          {organisations.length > 1 && <dd>{organisations.join('; ')}</dd>}
          <Nodes title="Members" nodes={segment.members} status={now ? status : undefined} />
          <Nodes title="Log servers" nodes={segment.servers} status={now ? status : undefined} />
          {signers && signers.length > 0 && <dt>Changed by</dt>}
          {signers && signers.length > 0 && (
            <dd>
              {signers.join(', ')} <span class="dim">{seal?.seal?.threshold} needed</span>
            </dd>
          )}
          {now && segment.faults === 'byzantine' && <dt>Evidence of lies</dt>}
          {now && segment.faults === 'byzantine' && <dd class={status.loglet.warning ? 'bad' : undefined}>{status.loglet.warning ?? 'none'}</dd>}
          {now && status.loglet.problem && <dt>Problem</dt>}
          {now && status.loglet.problem && <dd class="bad">✕ {status.loglet.problem}</dd>}
        </dl>
      </div>
    </section>
  )
}

/** The LSN that a reader has typed, or that a time stands for. */
async function positionOf(text: string): Promise<bigint> {
  const plain = text.replaceAll(/[, _]/g, '')
  if (/^\d+$/.test(plain)) return BigInt(plain)
  const clock = /^\d{1,2}:\d{2}(:\d{2})?(\.\d+)?$/.test(text.trim())
  const at = new Date(clock ? `${new Date().toDateString()} ${text}` : text)
  if (Number.isNaN(at.getTime())) throw new RangeError(`${text} is neither an LSN nor a time, such as 14:02 or 2026-12-17 14:02`)
  return BigInt(await rpc<Hex>('log_seek', at.getTime()))
}

function GoTo() {
  const [problem, setProblem] = useState('')
  const submit = (event: SubmitEvent): void => {
    event.preventDefault()
    const text = String(new FormData(event.currentTarget as HTMLFormElement).get('position'))
    if (text.trim() === '') return
    positionOf(text).then(
      (lsn) => {
        setProblem('')
        go(entryURL(lsn), { keepScroll: true })
      },
      (error: Error) => setProblem(error.message),
    )
  }
  return (
    <form class="goto" onSubmit={submit}>
      <input name="position" aria-label="Go to LSN or time" placeholder="Go to LSN or time" autocomplete="off" aria-invalid={problem !== ''} title={problem} />
      {problem && (
        <small class="bad" role="alert">
          {problem}
        </small>
      )}
    </form>
  )
}

const pageSize = 20n
const aroundTurn = 3n
/** Entries that are searched for those of one application. */
const searched = 100n

const newestFirst = (entries: Entry[]): Entry[] => entries.toReversed()

/** The entries that the first page reads at most, if most of them are ticks. */
const maxFolded = 500

/** The newest entries from first on that fill a page when their ticks are folded, oldest first. */
async function lastPage(first: bigint, tail: bigint): Promise<Entry[]> {
  let entries: Entry[] = []
  for (let to = tail, step = pageSize; to > first && entries.length < maxFolded && foldTicks(entries).length < pageSize; step = searched) {
    const from = to - step > first ? to - step : first
    entries = [...(await entriesIn(from, to)), ...entries]
    to = from
  }
  return foldTicks(entries).slice(-Number(pageSize)).flat()
}

/** The newest entries, then those around the last switch. */
async function newest(first: bigint, tail: bigint, all: Segment[]): Promise<Entry[][]> {
  const parts = [await lastPage(first, tail)]
  const from = BigInt(parts[0]?.[0]?.lsn ?? 1)
  const turn = BigInt(all.at(-1)?.base ?? 1)
  if (turn > 1n && turn < from) {
    const last = turn + 1n < from ? turn + 1n : from
    parts.push(await entriesIn(turn > aroundTurn ? turn - aroundTurn : 1n, last).catch(() => []))
  }
  return parts.map(newestFirst)
}

/** The entries around a position, newest first. */
async function around(lsn: bigint, tail: bigint): Promise<Entry[][]> {
  const from = lsn > pageSize / 2n ? lsn - pageSize / 2n : 1n
  const to = from + pageSize < tail ? from + pageSize : tail
  return [newestFirst(await entriesIn(from, to))]
}

/** The newest entries that name one application; the log's own are the Seals. */
async function ofApp(app: string, tail: bigint, all: Segment[]): Promise<Entry[][]> {
  if (app === 'log') {
    const seals = all.filter((s) => s.end !== null).toReversed()
    return Promise.all(seals.map((s) => entriesIn(BigInt(s.end as Hex) - 1n, BigInt(s.end as Hex)).catch(() => [])))
  }
  const entries = await entriesIn(tail > searched ? tail - searched : 1n, tail)
  return newestFirst(entries.filter((e) => appsOf(e).includes(app))).map((entry) => [entry])
}

function Entries({ lsn, status }: { lsn: bigint | undefined; status: LogStatus }) {
  const app = place.value.query.get('app') ?? ''
  const tail = BigInt(status.tail)
  const live = lsn === undefined
  const all = segments.value
  const ask = (): Promise<Entry[][]> => (app !== '' ? ofApp(app, tail, all) : live ? newest(BigInt(status.trimmed) + 1n, tail, all) : around(lsn, tail))
  const answer = useAnswer(`entries ${lsn} ${app}`, ask, live || app !== '' ? `${tail} ${all.length}` : all.length)
  const options = [['', 'All'] as const, ...(status.apps ?? []).map(({ name }) => [name, name] as const), ['log', 'log'] as const]
  return (
    <section>
      <header>
        <h2>Entries</h2>
        <Choice
          label="Application"
          options={options}
          value={app}
          onChange={(value) => go(withQuery(place.value.path, place.value.query, { app: value || undefined }), { keepScroll: true })}
        />
        <GoTo />
        {live ? (
          <button type="button" class="live" aria-pressed={held.value} onClick={toggleHold}>
            {held.value ? 'held' : 'live'}
          </button>
        ) : (
          <a href={logURL}>Newest</a>
        )}
      </header>
      <Shown answer={answer} rows={25}>
        {(parts) =>
          parts.flat().length === 0 ? (
            <p class="sheet pad dim">
              {app === 'log' ? 'The log has one segment: nobody has changed its members, its engine or its parameters.' : 'No entry yet.'}
            </p>
          ) : (
            <EntryTable parts={parts} marked={lsn} />
          )
        }
      </Shown>
      {!live && (
        <p class="more">
          {lsn > 1n && (
            <a class="btn" href={entryURL(lsn > pageSize ? lsn - pageSize : 1n)}>
              Earlier entries
            </a>
          )}
          {lsn + pageSize < tail && (
            <a class="btn" href={entryURL(lsn + pageSize)}>
              Later entries
            </a>
          )}
        </p>
      )}
    </section>
  )
}

const scales = [
  ['entries', 'By entries'],
  ['time', 'By time'],
] as const

function Known({ status, lsn }: { status: LogStatus; lsn: bigint | undefined }) {
  const members = useAnswer('members', networkProgress, useEvery(1000)).value?.members
  const began = useAnswer('began', async () => Number(BigInt((await entriesIn(1n, 2n).catch(() => []))[0]?.milliTimestamp ?? 0)))
  const scale: Scale = place.value.query.get('by') === 'time' ? 'time' : 'entries'
  const all = segments.value
  const now = all.at(-1)
  const shown = (lsn === undefined ? undefined : all.findLast((s) => BigInt(s.base) <= lsn)) ?? now
  if (now === undefined || shown === undefined) return null
  const epoch = BigInt(shown.epoch)
  const neighbour = (by: bigint): Segment | undefined => all.find((s) => BigInt(s.epoch) === epoch + by)
  return (
    <>
      <h1>The shared log</h1>
      <p class="lead">
        Everything in this network was first an entry here, in one order. Epoch {count(now.epoch)} is ordered by{' '}
        <Engine engine={now.engine}>{engineName(now.engine)}</Engine>, which needs {now.needs}.
      </p>
      <LogLine scale={scale} epoch={epoch} began={began.value ?? Date.now()} />
      {all.length > 1 && (
        <div class="scale wide">
          <Choice
            label="Scale"
            options={scales}
            value={scale}
            onChange={(by) => go(withQuery(place.value.path, place.value.query, { by: by === 'time' ? by : undefined }), { replace: true })}
          />
        </div>
      )}
      {neighbour(-1n) && <a hidden rel="prev" href={entryURL(BigInt(neighbour(-1n)?.base ?? 1))} />}
      {neighbour(1n) && <a hidden rel="next" href={entryURL(BigInt(neighbour(1n)?.base ?? 1))} />}
      <section class="cols">
        {members && members.length > 1 && (
          <div>
            <Members members={members} engine={now.engine} />
          </div>
        )}
        <div>
          <Epoch segment={shown} before={neighbour(-1n)} status={status} />
        </div>
      </section>
      <Authors status={status} />
      <Requests />
      <Networks />
      <Entries lsn={lsn} status={status} />
    </>
  )
}

/** The log: its segments, who has what, and its entries. */
export function Log({ id }: { id: string }) {
  const lsn = /^\d+$/.test(id) ? BigInt(id) : undefined
  useTitle(lsn === undefined ? 'Log' : `Entry ${count(lsn)}`)
  useHere(lsn)
  const status = useAnswer('log', logStatus, `${beat.value} ${useEvery(1000)}`) // not every entry makes a block
  return (
    <Shown answer={status} rows={12}>
      {(value) => <Known status={value} lsn={lsn} />}
    </Shown>
  )
}
