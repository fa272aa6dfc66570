import { Fragment } from 'preact'
import { count, rate, size } from '../format/number.ts'
import { visible } from '../format/text.ts'
import type { AppStatus, LogStatus } from '../node/forms.ts'
import { type AppHealth, bestProof, inStep, type Network, type Progress, type Spare, stoppedOn } from '../node/members.ts'
import { backupURL, dataURL, logURL } from '../url.ts'
import { Age } from './Age.tsx'
import { ChainText } from './ChainText.tsx'
import { engineClass } from './Engine.tsx'

/** Why something has stopped, below its row. Another node has chosen the text. */
export function Reason({ columns, what, reason }: { columns: number; what: string; reason: string }) {
  return (
    <tr class="reason">
      <td colSpan={columns}>
        <span class="bad">✕ {visible(what)}:</span> <ChainText text={reason} length={500} />
      </td>
    </tr>
  )
}

/** The part of a quota from which on it is shown as a problem. */
const nearlyFull = 0.9

/** Below this free space, a node with the default reserve begins to refuse writes. */
const littleDisk = 2 * 2 ** 30

function Size({ app: { bytes, quota } }: { app: AppHealth }) {
  if (quota === undefined) return <span title="Its files">{size(bytes)}</span>
  return (
    <span class={Number(bytes) > nearlyFull * Number(quota) ? 'bad' : undefined}>
      {size(bytes)} <span class="dim wide">of {size(quota)}</span>
    </span>
  )
}

/** An application on all members, and below it what holds it up on this node. A wait is a problem only once it has lasted. */
function Application({ status: { name, problem, notice, waits }, members }: { status: AppStatus; members: Progress[] }) {
  const observes = !members.some((member) => member.self)
  const reports = members.flatMap((member) => member.apps?.filter((app) => app.name === name).map((app) => ({ member, app })) ?? [])
  const running = reports.filter(({ app }) => !app.problem)
  const stopped = reports.filter(({ app }) => app.problem).map(({ member }) => member.name)
  const app = (running.find(({ member }) => member.self) ?? running[0])?.app // another member may lie
  const url = dataURL(name)
  return (
    <>
      <tr>
        <td>{url ? <a href={url}>{name}</a> : name}</td>
        <td class="num">{app ? rate(app.rate) : '–'}</td>
        <td class="num">{app ? <Size app={app} /> : '–'}</td>
        <td class={stopped.length > 0 ? 'num whole-words bad' : 'num dim'}>
          {stopped.length > 0 ? `✕ stopped on ${stopped.join(', ')}` : members.length === 1 && app ? 'runs' : `runs on ${running.length} of ${members.length}`}
        </td>
      </tr>
      {observes && problem && <Reason columns={4} what="on this observer" reason={problem} />}
      {notice && <Reason columns={4} what="on this node" reason={notice} />}
      {problem && waits && waits.advice !== notice && <Reason columns={4} what={`waits for ${waits.for.join(', ')}`} reason={waits.advice} />}
    </>
  )
}

function Applications({ status, members }: { status: LogStatus; members: Progress[] }) {
  return (
    <section>
      <header>
        <h2>Applications</h2>
      </header>
      <div class="sheet" tabIndex={0} role="region" aria-label="Table of applications">
        <table aria-label="Applications">
          <thead>
            <tr>
              <th>Application</th>
              <th class="num" title="In the last ten seconds. A command of the ledger is a batch of transactions.">
                Commands<span class="wide"> a second</span>
              </th>
              <th class="num">Size</th>
              <th class="num">Health</th>
            </tr>
          </thead>
          <tbody>
            {(status.apps ?? []).map((app) => (
              <Application key={app.name} status={app} members={members} />
            ))}
          </tbody>
        </table>
      </div>
    </section>
  )
}

/** When a member's backup was last complete. */
export function LastBackup({ backup }: { backup: Progress['backup'] }) {
  if (backup === undefined) return <span class="dim">none</span>
  const at = Math.min(Number(backup.milliTimestamp), Date.now())
  return (
    <span class={backup.failing ? 'bad' : undefined} title={`Up to LSN ${count(backup.lsn)}`}>
      {backup.failing && '✕ '}
      {at === 0 ? 'not yet' : <Age at={new Date(at)} sentence />}
    </span>
  )
}

function standing(member: Progress): string {
  if (!member.reachable) return '✕ no answer'
  if (member.uncounted) return '✕ not counted'
  if (member.lag === null) return 'log server'
  if (stoppedOn(member).length > 0) return 'partly stopped'
  return inStep(member) ? 'in\u00a0step' : `${count(member.lag)} behind`
}

function Members({ network: { members, servers = [], versions }, engine }: { network: Network; engine: string }) {
  const columns = 5
  return (
    <section>
      <header>
        <h2>Members</h2>
        {versions.length > 1 && <span class="tag no">mixed versions</span>}
        <a href={logURL}>Log</a>
      </header>
      <div class="sheet" tabIndex={0} role="region" aria-label="Table of members">
        <table aria-label="Members">
          <thead>
            <tr>
              <th>Member</th>
              <th class="wide">Version</th>
              <th class="num">Free disk</th>
              <th class="num">Last backup</th>
              <th class="num">Entries</th>
            </tr>
          </thead>
          <tbody>
            {[...members, ...servers].map((m) => (
              <Fragment key={m.id}>
                <tr>
                  <td class="whole-words">
                    {m.name} {m.self && <span class="tag">this node</span>}{' '}
                    {m.leads && members.length > 1 && <span class={`tag engine ${engineClass(engine)}`}>proposes</span>}
                  </td>
                  <td class="whole-words wide">{m.version ? <ChainText text={m.version} length={24} /> : '–'}</td>
                  <td class={m.diskSize && Number(m.diskFree ?? 0) < littleDisk ? 'num bad' : 'num'} title={m.diskSize && `of ${size(m.diskSize)}`}>
                    {m.diskSize ? size(m.diskFree ?? 0) : '–'}
                  </td>
                  <td class="num whole-words">{m.reachable ? <LastBackup backup={m.backup} /> : '–'}</td>
                  <td class={inStep(m) && !m.uncounted && stoppedOn(m).length === 0 ? 'num whole-words dim' : 'num whole-words bad'}>{standing(m)}</td>
                </tr>
                {m.reachable && m.uncounted && <Reason columns={columns} what="its vote" reason={m.uncounted} />}
                {m.reachable && m.problem && m.problem !== m.uncounted && <Reason columns={columns} what="the log" reason={m.problem} />}
                {stoppedOn(m).map((app) => (
                  <Reason key={app.name} columns={columns} what={app.name} reason={app.problem ?? ''} />
                ))}
              </Fragment>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  )
}

function Survives({ what, spare: { now, planned } }: { what: string; spare: Spare }) {
  return (
    <span class={now < planned ? 'bad' : undefined}>
      {now < planned && '✕ '}
      {what} {now < 0 ? 'is out of service' : `survives ${now || 'no'} more ${now === 1 ? 'failure' : 'failures'}`}
      {now >= 0 && now < planned && ` (${planned} when all is well)`}.
    </span>
  )
}

/** The two figures of safety. An application has a line only if it differs from the network. */
function Safety({ network: { safety, members } }: { network: Network }) {
  if (safety === undefined) return null
  const proof = bestProof(members)
  const damaged = members.filter((m) => BigInt(m.backup?.proven?.damaged ?? 0) > 0n).map((m) => m.name)
  return (
    <section class="cols two health whole" aria-label="Safety">
      <div>
        <h2>
          <Survives what="The network" spare={safety} />
        </h2>
        {safety.apps?.map(
          (app) =>
            (app.now !== safety.now || app.unready) && (
              <p key={app.name}>
                <Survives what={app.name} spare={app} /> {app.unready && `It is not ready on ${app.unready.join(', ')}.`}
              </p>
            ),
        )}
        {safety.warnings?.map(({ node, text }) => (
          <p key={node}>
            <span class="bad">✕ {node} warns:</span> <ChainText text={text} length={500} />
          </p>
        ))}
      </div>
      <div>
        <h2>{proof ? `A restore is proven up to LSN ${count(proof.lsn)}.` : 'Nothing is proven restorable.'}</h2>
        {proof ? (
          <p class="dim">
            {proof.name} has verified its backup up to this entry, written <Age at={new Date(Math.min(Number(proof.milliTimestamp), Date.now()))} sentence />.{' '}
            <a href={backupURL}>See the range</a>
          </p>
        ) : (
          <p class="dim">No member reports a {members.some((m) => m.backup) && 'verified '}backup.</p>
        )}
        {damaged.length > 0 && <p class="bad">✕ The backup of {damaged.join(', ')} is damaged.</p>}
      </div>
    </section>
  )
}

/** The safety, the applications and the members, as the members describe themselves. */
export function Health({ status, network }: { status: LogStatus; network: Network }) {
  return (
    <>
      <Safety network={network} />
      <section class="cols two health">
        <div>
          <Applications status={status} members={network.members} />
        </div>
        <div>
          <Members network={network} engine={status.engine} />
        </div>
      </section>
    </>
  )
}
