import { useState } from 'preact/hooks'
import { gasShare } from '../components/BlockTable.tsx'
import { Copy } from '../components/Copy.tsx'
import { Engine, engineName } from '../components/Engine.tsx'
import { Refused } from '../components/Obstacle.tsx'
import { Shown, Waiting } from '../components/Shown.tsx'
import { TransactionTable } from '../components/TransactionTable.tsx'
import { useUntil } from '../components/useUntil.ts'
import { count, counted, ether, size } from '../format/number.ts'
import { shortHash } from '../format/text.ts'
import { duration, milliTime, momentInFull } from '../format/time.ts'
import { useHere, useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { entriesIn, type Entry } from '../node/entries.ts'
import { type Header, type Hex, timeOf } from '../node/forms.ts'
import { head } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { cursorBefore, newestTransactions } from '../node/transactions.ts'
import { place } from '../place.ts'
import { blockURL, entryURL, withQuery } from '../url.ts'

const pageSize = 50

interface Found {
  block: Header & { transactions: Hex[] }
  before: Header | null
}

async function find(id: string): Promise<Found | null> {
  const block =
    id.length === 66
      ? await rpc<Found['block'] | null>('eth_getBlockByHash', id, false)
      : await rpc<Found['block'] | null>('eth_getBlockByNumber', `0x${BigInt(id).toString(16)}`, false)
  if (block === null) return null
  const number = BigInt(block.number)
  return { block, before: number === 0n ? null : await rpc<Header>('eth_getBlockByNumber', `0x${(number - 1n).toString(16)}`, false) }
}

/** A block that the node lacks. If it does not exist yet, the page waits for it. */
function Ahead({ id }: { id: string }) {
  useTitle(`Block ${id}`)
  if (id.length !== 66 && BigInt(id) < BigInt(head.value?.number ?? 0)) {
    return (
      <>
        <div class="crumb">Block</div>
        <h1>This node does not have block {count(BigInt(id))}.</h1>
        <p class="lead">The network began after it, with the state of another chain.</p>
      </>
    )
  }
  return (
    <>
      <div class="crumb">Block</div>
      <h1>{id.length === 66 ? 'This node has no block with this hash.' : `Block ${count(BigInt(id))} does not exist yet.`}</h1>
      {id.length !== 66 && <p class="lead">The last one is {count(head.value?.number ?? 0)}. This page opens it by itself.</p>}
    </>
  )
}

interface Verification {
  logEntries: Hex
  executed: Hex
  stateRoots: Hex
}

/** Checks the block against its log entry, and executes it again. */
function Verify({ number }: { number: Hex }) {
  const [asked, setAsked] = useState(false)
  const answer = useAnswer(`verify ${number} ${asked}`, async () => (asked ? rpc<Verification>('ledger_verify', number, number) : undefined))
  if (!asked) {
    return (
      <button type="button" class="btn sm" onClick={() => setAsked(true)}>
        Verify this block
      </button>
    )
  }
  if (answer.error) return <span class="bad">✕ {answer.error.message}</span>
  if (!answer.value) return <span class="dim">executing it again …</span>
  const { logEntries, executed, stateRoots } = answer.value
  const found = [
    BigInt(logEntries) > 0n && 'it is what the log says',
    BigInt(executed) > 0n && 'executed again with the same receipts',
    BigInt(stateRoots) > 0n && 'the same state',
  ].filter(Boolean)
  return <span role="status">Hashes and roots are right{found.length > 0 && `; ${found.join(', ')}`}.</span>
}

/** Transactions of the block's entry that had no effect. */
function Skipped({ entry }: { entry: Entry | undefined }) {
  if (!entry?.ledger?.skipped.length) return null
  return (
    <section>
      <header>
        <h2>Skipped</h2>
        <span class="dim small">not valid at their turn: no gas, no receipt</span>
      </header>
      <div class="sheet">
        <table>
          <tbody>
            {entry.ledger.skipped.map(({ hash, reason }) => (
              <tr key={hash}>
                <td class="mono" title={hash}>
                  {shortHash(hash)}
                </td>
                <td class="grow">{reason || <span class="dim">this node did not see why</span>}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  )
}

function Contents({ number, total }: { number: bigint; total: number }) {
  const shown = Number(place.value.query.get('after') ?? 0)
  const answer = useAnswer(`block ${number} ${shown}`, () => newestTransactions(cursorBefore(number, total - shown), Math.min(pageSize, total - shown)))
  const link = (after: number): string => withQuery(place.value.path, place.value.query, { after: after > 0 ? String(after) : undefined })
  return (
    <section>
      <header>
        <h2>{counted(total, 'transaction')}</h2>
        {total > pageSize && (
          <span class="dim small">
            {count(shown + 1)} to {count(Math.min(total, shown + pageSize))}, last first
          </span>
        )}
      </header>
      <Shown answer={answer} rows={Math.min(pageSize, total)}>
        {({ items }) => <TransactionTable rows={items} gas />}
      </Shown>
      {total > pageSize && (
        <p class="more">
          {shown > 0 && (
            <a class="btn" href={link(shown - pageSize)}>
              Later ones
            </a>
          )}
          {shown + pageSize < total && (
            <a class="btn" href={link(shown + pageSize)}>
              Earlier ones
            </a>
          )}
        </p>
      )}
    </section>
  )
}

function Known({ found: { block, before } }: { found: Found }) {
  const number = BigInt(block.number)
  const lsn = block.logSequenceNumber === undefined ? undefined : BigInt(block.logSequenceNumber)
  useHere(lsn)
  useTitle(`Block ${count(number)}`)
  const entry = useAnswer(`entry ${lsn}`, async () => (lsn === undefined ? undefined : (await entriesIn(lsn, lsn + 1n))[0]))
  const after = before === null || BigInt(before.number) === 0n ? undefined : timeOf(block).getTime() - timeOf(before).getTime()
  return (
    <>
      <div class="crumb">
        Block{' '}
        <nav aria-label="Neighbours">
          {number > 0n && (
            <a rel="prev" href={blockURL(number - 1n)} aria-label="The block before" title="[">
              ←
            </a>
          )}{' '}
          <a rel="next" href={blockURL(number + 1n)} aria-label="The next block" title="]">
            →
          </a>
        </nav>
      </div>
      <h1>{number === 0n ? 'Genesis' : `Block ${count(number)} has ${counted(block.transactions.length, 'transaction')}`}</h1>
      <p class="lead">
        {lsn === undefined ? (
          'It was not ordered by the log.'
        ) : (
          <>
            Ordered by <Engine engine={block.engine ?? ''}>{engineName(block.engine ?? '')}</Engine> {momentInFull(timeOf(block))}
            {after !== undefined && `, ${duration(after)} after the block before`}.
          </>
        )}
      </p>
      <section class="cols">
        <dl>
          <dt>Hash</dt>
          <dd class="mono whole">
            {block.hash}
            <Copy value={block.hash} what="Copy the hash" />
          </dd>
          {lsn !== undefined && <dt>In the log</dt>}
          {lsn !== undefined && (
            <dd>
              LSN <a href={entryURL(lsn)}>{count(lsn)}</a>, epoch {count(block.epoch ?? '0x0')}
            </dd>
          )}
          {lsn !== undefined && <dt>Time</dt>}
          {lsn !== undefined && <dd title={timeOf(block).toISOString()}>{milliTime(timeOf(block))}</dd>}
          <dt>Gas</dt>
          <dd>
            {count(block.gasUsed)} <span class="dim">{gasShare(block).toFixed(2)} % of the limit</span>
          </dd>
          <dt>Check</dt>
          <dd>{number === 0n ? 'every node compares the genesis when it starts' : <Verify number={block.number} />}</dd>
        </dl>
        <dl>
          <dt>Size</dt>
          <dd>{size(block.size ?? '0x0')}</dd>
          <dt>Base fee</dt>
          <dd>{ether(BigInt(block.baseFeePerGas ?? 0))}</dd>
          <dt>State root</dt>
          <dd class="mono" title={block.stateRoot}>
            {shortHash(block.stateRoot)}
          </dd>
          {lsn !== undefined && block.parentBeaconBlockRoot && <dt>Log digest</dt>}
          {lsn !== undefined && block.parentBeaconBlockRoot && (
            <dd class="mono" title={block.parentBeaconBlockRoot}>
              {shortHash(block.parentBeaconBlockRoot)}
            </dd>
          )}
        </dl>
      </section>
      {block.transactions.length > 0 && <Contents number={number} total={block.transactions.length} />}
      <Skipped entry={entry.value} />
    </>
  )
}

export function Block({ id }: { id: string }) {
  const valid = /^(\d+|0x[0-9a-f]{64})$/i.test(id)
  const answer = useAnswer(`block ${id}`, () => (valid ? find(id) : Promise.reject(new Error(`${id} is neither the number nor the hash of a block`))))
  useUntil(answer.value !== null, answer.again)
  if (answer.value) return <Known found={answer.value} />
  if (answer.value === null) return <Ahead id={id} />
  return answer.error ? <Refused error={answer.error} again={answer.again} /> : <Waiting rows={8} />
}
