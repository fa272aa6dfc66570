import { count, counted, inWords, size } from '../format/number.ts'
import { milliTime } from '../format/time.ts'
import type { Commit, Entry } from '../node/entries.ts'
import type { Segment } from '../node/forms.ts'
import { segments } from '../node/live.ts'
import { foldTicks } from '../node/ticks.ts'
import { blockURL, entryURL } from '../url.ts'
import { ChainText } from './ChainText.tsx'
import { Engine, engineClass, engineName } from './Engine.tsx'

const segmentAt = (epoch: bigint): Segment | undefined => segments.value.find((s) => BigInt(s.epoch) === epoch)

/** The names of those who signed a Seal. */
function signers({ seal }: Entry): string {
  const names = seal?.signers.map((s) => s.name || `${s.key.slice(0, 10)}…`) ?? []
  return names.length < 3 ? names.join(' and ') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`
}

/** The last entry of a segment. */
function Seal({ entry }: { entry: Entry }) {
  const old = segmentAt(BigInt(entry.epoch))
  const threshold = entry.seal?.threshold
  return (
    <>
      <b>Seal of epoch {count(entry.epoch)}.</b> <Engine engine={old?.engine ?? ''}>{engineName(old?.engine ?? '')}</Engine> ends here.
      {entry.seal && (
        <>
          {' '}
          Signed by {signers(entry)}
          {old && threshold !== undefined && `, ${threshold} of ${old.admins.length} needed`}
        </>
      )}
    </>
  )
}

function Skipped({ entry }: { entry: Entry }) {
  const { block, skippedCount = '0x0', skipped = [] } = entry.ledger ?? {}
  if (BigInt(skippedCount) === 0n) return null
  const reasons = [...new Set(skipped.map((s) => s.reason).filter(Boolean))]
  return (
    <span class="dim">
      {block ? ', ' : ''}
      {counted(BigInt(skippedCount), 'transaction')} skipped{reasons.length > 0 && `: ${reasons.slice(0, 2).join('; ')}`}
    </span>
  )
}

/** What the ledger made of an entry; null if the entry has no transaction. */
function onChain(entry: Entry) {
  const { ledger } = entry
  if (ledger?.block) {
    return (
      <>
        block <a href={blockURL(BigInt(ledger.block))}>{count(ledger.block)}</a>, {counted(BigInt(ledger.transactions), 'transaction')}
        <Skipped entry={entry} />
      </>
    )
  }
  if (ledger && BigInt(ledger.skippedCount) > 0n) {
    return (
      <>
        <span class="dim">no block: </span>
        <Skipped entry={entry} />
      </>
    )
  }
  return null
}

function OneCommit({ commit }: { commit: Commit }) {
  const refused = commit.outcome === 'refused'
  return (
    <li>
      <span class={refused ? 'tag no' : 'tag'}>{refused ? `refused by ${commit.refusedBy?.join(', ')}` : commit.outcome}</span>
      {commit.parts.map(({ app, summary }) => (
        <div key={app}>
          <span class="dim">{app}: </span>
          {summary === null ? <span class="dim">withheld</span> : <ChainText text={summary} length={100} />}
        </div>
      ))}
    </li>
  )
}

/** The commits of an atomic entry that a list shows, unless the reader has asked for this entry. */
const listedCommits = 3

function Atomic({ entry, commits, all }: { entry: Entry; commits: Commit[]; all: boolean }) {
  const shown = all ? commits : commits.slice(0, listedCommits)
  const chain = onChain(entry)
  return (
    <>
      <b>{counted(BigInt(commits.length), 'atomic commit')}</b>
      {chain && <>; {chain}</>}
      <ol class="commits">
        {shown.map((commit, i) => (
          <OneCommit key={i} commit={commit} />
        ))}
      </ol>
      {shown.length < commits.length && <a href={entryURL(BigInt(entry.lsn))}>and {count(commits.length - shown.length)} more</a>}
    </>
  )
}

function WhatItIs({ entry, marked }: { entry: Entry; marked: boolean }) {
  const { atomic, summary, commands } = entry
  if (atomic?.void) return <span class="dim">void: {atomic.void}</span>
  if (atomic) return <Atomic entry={entry} commits={atomic.transactions} all={marked} />
  const chain = onChain(entry)
  if (chain) return chain
  if (summary.length === 0) return <span class="dim">{entry.size === null ? 'this node has dropped its content' : 'no description'}</span>
  return (
    <>
      {summary.map((line, i) => (
        <span key={i}>
          {i > 0 && ', '}
          <ChainText text={line} length={100} />
        </span>
      ))}
      {Number(commands) > summary.length && <span class="dim"> and {count(Number(commands) - summary.length)} more</span>}
    </>
  )
}

/** The first line of a segment, newest first: it stands above the Seal of the one before. */
function Turn({ segment }: { segment: Segment }) {
  return (
    <tr class={`turn-row ${engineClass(segment.engine)}`}>
      <td colSpan={6}>
        <Engine engine={segment.engine}>
          Epoch {count(segment.epoch)}, {segment.engine}
        </Engine>{' '}
        begins with entry {count(segment.base)}. {segment.members.length > 1 && `${inWords(segment.members.length)} members take over the log up to here.`}
      </td>
    </tr>
  )
}

function Row({ entry, marked, authors }: { entry: Entry; marked: boolean; authors: boolean }) {
  const segment = segmentAt(BigInt(entry.epoch))
  const seal = segment?.end != null && BigInt(entry.lsn) === BigInt(segment.end) - 1n
  return (
    <tr class={seal ? `turn-row ${engineClass(segment.engine)}` : marked ? 'on' : undefined} aria-current={marked ? 'true' : undefined} data-row>
      <td class="mono">
        <a href={entryURL(BigInt(entry.lsn))}>{count(entry.lsn)}</a>
      </td>
      <td class="dim wide">{milliTime(new Date(Number(BigInt(entry.milliTimestamp))))}</td>
      <td class="wide">{entry.app}</td>
      <td class="cut">
        <span class="narrow dim small">{entry.app}</span>
        {seal ? <Seal entry={entry} /> : <WhatItIs entry={entry} marked={marked} />}
      </td>
      <td class="num dim wide">{entry.size ? size(entry.size) : '–'}</td>
      {authors && <td class="dim wide">{entry.author ?? '–'}</td>}
    </tr>
  )
}

/** A run of ticks, newest first. */
function Ticks({ ticks, authors }: { ticks: [Entry, ...Entry[]]; authors: boolean }) {
  const [newest] = ticks
  return (
    <tr data-row>
      <td class="mono">
        <a href={entryURL(BigInt(newest.lsn))}>{count(newest.lsn)}</a>
      </td>
      <td class="dim wide">{milliTime(new Date(Number(BigInt(newest.milliTimestamp))))}</td>
      <td class="dim wide">{newest.app}</td>
      <td class="cut dim">
        {count(ticks.length)} ticks of the clock, from entry {count(ticks.at(-1)?.lsn ?? 0)} on
      </td>
      <td class="num dim wide">{size(ticks.reduce((sum, tick) => sum + Number(tick.size ?? 0), 0))}</td>
      {authors && <td class="dim wide">–</td>}
    </tr>
  )
}

/** Entries of the log, newest first, with the turns between its segments. */
export function EntryTable({ parts, marked }: { parts: Entry[][]; marked?: bigint | undefined }) {
  // Only some applications sign their records.
  const authors = parts.some((entries) => entries.some((entry) => entry.author !== undefined))
  const rows = parts.flatMap((entries, part) => {
    const before = parts[part - 1]?.at(-1)
    const first = entries[0]
    const left = before && first ? BigInt(before.lsn) - BigInt(first.lsn) - 1n : 0n
    return [
      left > 0n && (
        <tr key={`gap ${part}`} class="gap">
          <td colSpan={6}>{count(left)} more</td>
        </tr>
      ),
      ...foldTicks(entries, marked).flatMap((row) => {
        const [entry] = row
        const lsn = BigInt(entry.lsn)
        if (row.length > 1) return [<Ticks key={String(lsn)} ticks={row} authors={authors} />]
        const began = segments.value.find((s) => BigInt(s.base) === lsn + 1n && BigInt(s.epoch) > 1n)
        return [began && <Turn key={`turn ${lsn}`} segment={began} />, <Row key={String(lsn)} entry={entry} marked={lsn === marked} authors={authors} />]
      }),
    ]
  })
  return (
    <div class="sheet">
      <table>
        <thead>
          <tr>
            <th>LSN</th>
            <th class="wide">Time</th>
            <th class="wide">Application</th>
            <th>What it is</th>
            <th class="num wide">Size</th>
            {authors && <th class="wide">From</th>}
          </tr>
        </thead>
        <tbody>{rows}</tbody>
      </table>
    </div>
  )
}
