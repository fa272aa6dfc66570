import { ChainText } from '../components/ChainText.tsx'
import { DataPage } from '../components/DataPage.tsx'
import { Field, Filter } from '../components/Filter.tsx'
import { Section } from '../components/Section.tsx'
import { Shown } from '../components/Shown.tsx'
import { Table } from '../components/Table.tsx'
import { useEvery } from '../components/useEvery.ts'
import { count, size } from '../format/number.ts'
import { visible } from '../format/text.ts'
import { duration } from '../format/time.ts'
import { useAnswer } from '../node/answers.ts'
import { nodeStatus } from '../node/live.ts'
import { type AppHealth, networkProgress, type Progress } from '../node/members.ts'
import { slowRPC } from '../node/rpc.ts'
import { place } from '../place.ts'
import { postgresURL, withQuery } from '../url.ts'

/** PostgreSQL hides all but the first four fields of another role's session, unless the reader has pg_monitor. */
interface Session {
  pid: number
  /** null: the role has been dropped. */
  role: string | null
  database: string
  application: string
  state: string | null
  /** The kind of lock. */
  waitsFor: string | null
  /** Since the start of its transaction, or else of its state. */
  seconds: number | null
  query: string | null
}

interface Slot {
  name: string
  database: string | null
  plugin: string | null
  active: boolean
  status: string | null
  /** Bytes of WAL that its consumer has not confirmed. */
  lag: number | null
}

/** A row of chain.indexes(). */
interface Index {
  name: string
  owner: string
  state: string
  block: number | null
  head: number | null
  failedBlock: number | null
  error: string | null
}

/** The answer of sql_activity. Each list has at most maxRows. */
interface Activity {
  server: { role: string; standby: boolean; databases: string[]; sessionCount: number; sessions: Session[]; slots: Slot[] }
  /** null: the database does not have the function. */
  indexes: Index[] | null
  indexesProblem?: string
}

const maxRows = 200

const inOneLine = (text: string): string => text.replaceAll(/[ \t\r\n]+/g, ' ')

const serverOf = (member: Progress): AppHealth | undefined => member.apps?.find(({ name }) => name === 'postgres')

function Role({ member }: { member: Progress }) {
  const server = serverOf(member)
  if (!member.reachable) return <span class="bad">✕ no answer</span>
  if (server?.problem) return <span class="bad">✕ not ready</span>
  if (server?.role === 'writer') return <b>writer</b>
  return server?.role === 'standby' ? <>standby</> : <span class="dim">none reported</span>
}

function Servers({ members }: { members: Progress[] }) {
  const writers = members.filter((member) => serverOf(member)?.role === 'writer').map(({ name }) => name)
  return (
    <Section title={writers.length === 0 ? 'No member reports a writer.' : `${writers.join(' and ')} ${writers.length === 1 ? 'is' : 'each claim to be'} the writer.`}>
      <Table
        label="Servers"
        rows={members}
        empty=""
        columns={[
          [
            'Member',
            (m) => (
              <>
                {m.name} {m.self && <span class="tag">this node</span>}
              </>
            ),
            'whole-words',
          ],
          ['Role', (m) => <Role member={m} />],
          ['WAL to replay', (m) => (serverOf(m)?.role === 'standby' ? size(serverOf(m)?.lag ?? 0) : '–'), 'num'],
          ['Entries to apply', (m) => (m.reachable && m.lag !== null ? count(m.lag) : '–'), 'num wide'],
        ]}
        below={(m) => serverOf(m)?.problem && <ChainText text={serverOf(m)?.problem ?? ''} length={500} />}
      />
    </Section>
  )
}

function Sessions({ server: { role, standby, sessions, sessionCount } }: Pick<Activity, 'server'>) {
  return (
    <Section title={standby ? "Sessions on this node's standby" : 'Sessions on the writer'} aside={<span class="dim small">as the role {visible(role)} sees them</span>}>
      <Table
        label="Sessions"
        rows={sessions}
        empty="No client has a session."
        foot={sessionCount > sessions.length && `These are ${sessions.length} of ${count(sessionCount)} sessions, those with the oldest transactions first`}
        columns={[
          ['Process', (s) => s.pid, 'dim wide'],
          ['Role', (s) => <ChainText text={s.role ?? 'a dropped role'} />, 'whole-words whole'],
          ['Database', (s) => <ChainText text={s.database} />, 'whole-words whole'],
          ['Application', (s) => <ChainText text={s.application} length={32} />, 'wide'],
          ['State', (s) => (s.waitsFor ? <span class="bad">waits for a lock</span> : s.state ? visible(s.state) : <span class="dim">hidden</span>), 'whole-words'],
          ['For', (s) => (s.seconds === null ? '–' : duration(Math.max(0, 1000 * s.seconds))), 'num'],
        ]}
        below={(s) =>
          s.query && (
            <span class="dim">
              <ChainText text={inOneLine(s.query)} length={500} />
            </span>
          )
        }
      />
      {sessions.some(({ state }) => state === null) && (
        <p class="below dim">
          PostgreSQL hides what the sessions of other roles do. A superuser can change that with <code>GRANT pg_monitor TO "{visible(role)}"</code>.
        </p>
      )}
    </Section>
  )
}

function Slots({ server: { standby, slots } }: Pick<Activity, 'server'>) {
  const state = ({ database, active, status }: Slot) =>
    database === null || status === 'lost' ? <span class="bad">✕ cannot go on</span> : active ? 'active' : 'no consumer'
  return (
    <Section title="Replication slots">
      <Table
        label="Replication slots"
        rows={standby ? [] : slots}
        empty={standby ? 'Only the writer has slots, and a session there needs the right postgres:write.' : 'There are no slots.'}
        foot={slots.length === maxRows && 'Further slots are left out'}
        columns={[
          ['Slot', (s) => <ChainText text={s.name} />, 'whole-words whole'],
          ['Database', (s) => <ChainText text={s.database ?? '–'} />, 'wide'],
          ['Plugin', (s) => <ChainText text={s.plugin ?? '–'} />, 'wide'],
          ['State', state],
          ['Unconfirmed WAL', (s) => (s.lag === null ? '–' : size(s.lag)), 'num'],
        ]}
      />
    </Section>
  )
}

const failing = ({ state }: Index): boolean => state === 'stopped' || state === 'waiting'

function Indexes({ activity: { indexes, indexesProblem } }: { activity: Activity }) {
  return (
    <Table
      label="Indexes"
      rows={indexes ?? []}
      empty={
        indexesProblem ? (
          <>
            The indexes cannot be read now; look for a session above that holds a lock. PostgreSQL says: <ChainText text={indexesProblem} length={500} />
          </>
        ) : indexes === null ? (
          <>
            This database does not have <code>chain.indexes()</code>. In a network with a chain, its owner adds that with <code>CALL ledgerd_install()</code>.
          </>
        ) : (
          <>
            This database has no index whose schema your role may use. <code>chain.index</code> makes one.
          </>
        )
      }
      foot={indexes?.length === maxRows && 'Further indexes are left out'}
      columns={[
        ['Index', (i) => <ChainText text={i.name} />, 'whole-words whole'],
        ['Owner', (i) => <ChainText text={i.owner} />, 'wide'],
        ['State', (i) => <span class={failing(i) ? 'bad' : undefined}>{`${failing(i) ? '✕ ' : ''}${visible(i.state)}`}</span>],
        ['Block', (i) => (i.block === null ? '–' : count(i.block)), 'num'],
        ['Blocks behind', (i) => (i.head === null || i.state === 'not followed' ? '–' : count(Math.max(0, i.head - (i.block ?? -1)))), 'num'],
      ]}
      below={(i) =>
        failing(i) && (
          <>
            {i.failedBlock !== null && `At block ${count(i.failedBlock)}: `}
            {i.error === null ? 'Only its owner sees the error.' : <ChainText text={inOneLine(i.error)} length={500} />}
            {i.state === 'stopped' && (
              <div class="dim">
                Its owner goes on with <code>chain.retry</code> after a repair, or with <code>chain.skip</code>.
              </div>
            )}
          </>
        )
      }
    />
  )
}

/** The databases that have a link of their own. */
const maxLinks = 12

function Inside() {
  const database = place.value.query.get('database') ?? 'postgres'
  const answer = useAnswer(`activity ${database}`, () => slowRPC<Activity>('sql_activity', database), useEvery(10_000)) // each call is a login
  const chooser = (
    <Filter action="Open">
      <Field name="database" label="Database" hint="Another database" />
    </Filter>
  )
  if (answer.value === undefined) {
    return (
      <Section title="Sessions, slots and indexes">
        <Shown answer={answer}>{() => null}</Shown>
        {/database "/.test(answer.error?.message ?? '') && <div class="below">{chooser}</div>}
      </Section>
    )
  }
  const { server } = answer.value
  const links = server.databases.slice(0, maxLinks).map((name) => (
    <a key={name} href={withQuery(postgresURL, new URLSearchParams(), { database: name })} aria-current={name === database ? 'true' : undefined} data-stay>
      <ChainText text={name} length={24} />
    </a>
  ))
  return (
    <>
      <Sessions server={server} />
      <Slots server={server} />
      <Section
        title={`Indexes of the chain in ${visible(database, 24)}`}
        aside={
          <nav class="path" aria-label="Databases">
            {links}
          </nav>
        }
      >
        {server.databases.length > maxLinks && chooser}
        <Indexes activity={answer.value} />
      </Section>
    </>
  )
}

/** The servers of the members, and what goes on in the writer. */
export function Postgres() {
  const answer = useAnswer('members', networkProgress, useEvery(2000))
  return (
    <DataPage title="PostgreSQL" lead="One member's server writes. The others are standbys, which replay its write-ahead log (WAL) from the shared log.">
      <Shown answer={answer}>
        {({ members }) => (
          <>
            <Servers members={members} />
            {members.length === 1 && members.every((m) => m.self && !serverOf(m)?.role && !serverOf(m)?.problem) && !nodeStatus.value?.noQuorum ? (
              <p class="sheet pad dim below">The server starts with its first client, and this page does not start it. Connect to the database postgres at the port for SQL.</p>
            ) : (
              <Inside />
            )}
          </>
        )}
      </Shown>
    </DataPage>
  )
}
