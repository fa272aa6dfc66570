import { ChainText } from '../components/ChainText.tsx'
import { DataPage } from '../components/DataPage.tsx'
import { LastBackup } from '../components/Health.tsx'
import { Section } from '../components/Section.tsx'
import { Shown } from '../components/Shown.tsx'
import { Table } from '../components/Table.tsx'
import { useEvery } from '../components/useEvery.ts'
import { count, counted } from '../format/number.ts'
import { momentInFull } from '../format/time.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { networkProgress, type Progress } from '../node/members.ts'
import { rpc } from '../node/rpc.ts'

interface Point {
  lsn: Hex
  milliTimestamp: Hex
}

/** The answer of log_backup. */
interface Range {
  from: Point | null
  to: Point | null
  /** Oldest first. */
  snapshots: Point[]
  retention: string
  problem?: string
}

/** Another member may have chosen the time. */
const timeAt = ({ milliTimestamp }: Point): string => momentInFull(new Date(Math.min(Number(milliTimestamp), 8e15)))

const Position = ({ at }: { at: Point }) => (
  <>
    LSN {count(at.lsn)} <span class="dim">written {timeAt(at)}</span>
  </>
)

const provenOf = ({ backup }: Progress): Point | undefined => (backup?.proven && BigInt(backup.proven.lsn) > 0n ? backup.proven : undefined)
const damageOf = ({ backup }: Progress): bigint => BigInt(backup?.proven?.damaged ?? 0)

function Own({ range, self }: { range: Range | null; self: Progress | undefined }) {
  if (range === null) {
    return (
      <Section title="This node makes no backup.">
        <p class="sheet pad">
          Open this page at a member that makes one. Or make a key with <code>ledgerd backup key</code>, set <code>backup.url</code> in this node's{' '}
          <code>config.toml</code>, and restart it.
        </p>
      </Section>
    )
  }
  const { from, to, retention, problem } = range
  const proven = self && provenOf(self)
  return (
    <Section title={from && to ? `This node's backup reaches from ${timeAt(from)} to ${timeAt(to)}.` : "Nothing is known to be restorable from this node's backup."}>
      <div class="sheet pad">
        <dl>
          <dt>State</dt>
          <dd>
            {problem ? (
              <>
                <span class="bad">✕ The backup fails:</span> <ChainText text={problem} length={500} />
              </>
            ) : to ? (
              'The backup follows the log.'
            ) : (
              'The node has not stored its first snapshot yet.'
            )}
          </dd>
          {from && <dt>Oldest</dt>}
          {from && (
            <dd>
              <Position at={from} />
            </dd>
          )}
          {to && <dt>Newest</dt>}
          {to && (
            <dd>
              <Position at={to} />
            </dd>
          )}
          {self && <dt>Proven up to</dt>}
          {self && <dd>{proven ? <Position at={proven} /> : 'nothing'}</dd>}
          <dt>Retention</dt>
          <dd class="mono">{retention}</dd>
        </dl>
        {to && (
          <>
            <p class="below dim">This command makes a copy of the network at a position of the range:</p>
            <pre>ledgerd restore --home DIR --copy --from URL --backup-key FILE --until {String(BigInt(to.lsn))}</pre>
          </>
        )}
      </div>
    </Section>
  )
}

function State({ member }: { member: Progress }) {
  if (!member.reachable) return <span class="bad">✕ no answer</span>
  if (member.backup === undefined) return <span class="dim">no backup</span>
  if (member.backup.failing) return <span class="bad">✕ fails</span>
  return damageOf(member) > 0n ? <span class="bad">✕ damaged</span> : <>works</>
}

/** What a restore can reach, and the backups of all members. */
export function Backup() {
  const answer = useAnswer('backup', () => Promise.all([rpc<Range | null>('log_backup'), networkProgress()]), useEvery(2000))
  return (
    <DataPage title="Backup" lead="A restore can reach every position of the range. A position is proven when the node has read back and verified all that it needs.">
      <Shown answer={answer} rows={8}>
        {([range, { members }]) => (
          <>
            <Own range={range} self={members.find(({ self }) => self)} />
            <Section title="Backups of the members">
              <Table
                label="Backups"
                rows={members}
                empty=""
                columns={[
                  ['Member', (m) => m.name, 'whole-words'],
                  ['State', (m) => <State member={m} />],
                  ['Last complete', (m) => (m.backup ? <LastBackup backup={m.backup} /> : '–'), 'num'],
                  ['Up to LSN', (m) => (m.backup ? count(m.backup.lsn) : '–'), 'num wide'],
                  ['Proven LSN', (m) => (provenOf(m) ? count(provenOf(m)?.lsn ?? 0) : '–'), 'num'],
                ]}
                below={(m) =>
                  damageOf(m) > 0n && (
                    <>
                      {counted(damageOf(m), 'object is', 'objects are')} bad or missing, so some positions may be lost. <code>ledgerd backup verify</code> names them.
                    </>
                  )
                }
              />
            </Section>
            {range !== null && range.snapshots.length > 0 && (
              <Section title="Snapshots" aside={<span class="dim small">A restore begins at the last one before its position.</span>}>
                <div class="short">
                  <Table
                    label="Snapshots"
                    rows={range.snapshots.toReversed()}
                    empty=""
                    foot={range.snapshots[0]?.lsn !== range.from?.lsn && 'Older snapshots are left out'}
                    columns={[
                      ['LSN', (s) => count(s.lsn)],
                      ['Written', timeAt, 'num'],
                    ]}
                  />
                </div>
              </Section>
            )}
          </>
        )}
      </Shown>
    </DataPage>
  )
}
