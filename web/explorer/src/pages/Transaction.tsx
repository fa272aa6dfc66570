import { knownCall, selectorOf } from '../abi/known.ts'
import { CallTree } from '../components/CallTree.tsx'
import { ChangedHands } from '../components/ChangedHands.tsx'
import { Copy } from '../components/Copy.tsx'
import { Engine } from '../components/Engine.tsx'
import { Called, Id } from '../components/Id.tsx'
import { OnPage } from '../components/OnPage.tsx'
import { Proof } from '../components/Proof.tsx'
import { Reason } from '../components/Reason.tsx'
import { Refused } from '../components/Obstacle.tsx'
import { Shown } from '../components/Shown.tsx'
import { changedAccounts, StateDiff } from '../components/StateDiff.tsx'
import { Unknown } from '../components/Unknown.tsx'
import { useUntil } from '../components/useUntil.ts'
import { Value } from '../components/Value.tsx'
import { count, ether } from '../format/number.ts'
import { shortHash } from '../format/text.ts'
import { momentInFull } from '../format/time.ts'
import { useHere, useTitle } from '../here.ts'
import { type Answer, useAnswer } from '../node/answers.ts'
import { appsOf, entriesIn } from '../node/entries.ts'
import { type Header, type Hex, type Receipt, timeOf, type Transaction as Form } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { linesOf, type Trace, traceOf } from '../node/trace.ts'
import { blockURL, entryURL, transactionURL } from '../url.ts'

/** Of the raw input; the JSON below has all. */
const maxWords = 256

interface Found {
  tx: Form | null
  receipt: Receipt | null
  block: (Header & { transactions: Hex[] }) | null
  status: { status: string; reason?: string }
}

async function find(hash: string): Promise<Found> {
  const [tx, receipt, status] = await Promise.all([
    rpc<Form | null>('eth_getTransactionByHash', hash),
    rpc<Receipt | null>('eth_getTransactionReceipt', hash),
    rpc<Found['status']>('ledger_transactionStatus', hash),
  ])
  return { tx, receipt, status, block: tx?.blockNumber ? await rpc<Header & { transactions: Hex[] }>('eth_getBlockByNumber', tx.blockNumber, false) : null }
}

/** "Nordbank called settle at Bond desk" */
function Sentence({ tx, receipt }: { tx: Form; receipt: Receipt | null }) {
  if (tx.to === null) {
    return (
      <>
        <Called address={tx.from} /> {receipt?.status === '0x0' ? 'tried to create a contract' : 'created'}{' '}
        {receipt?.contractAddress && receipt.status !== '0x0' && <Called address={receipt.contractAddress} />}
      </>
    )
  }
  const call = tx.input === '0x' ? undefined : knownCall('function', tx.input, tx.to)
  return (
    <>
      <Called address={tx.from} />{' '}
      {tx.input === '0x' ? (
        <>
          sent {ether(BigInt(tx.value))} to <Called address={tx.to} />
        </>
      ) : (
        <>
          called {call?.name ?? tx.input.slice(0, 10)} at <Called address={tx.to} />
        </>
      )}
    </>
  )
}

/** A transaction that is in no block. */
function Outside({ hash, tx, status }: { hash: string; tx: Form | null; status: Found['status'] }) {
  const next = useAnswer(`next ${hash}`, async () => (tx ? Number(await rpc<Hex>('eth_getTransactionCount', tx.from, 'latest')) : null), beat.value)
  useTitle(`Transaction ${shortHash(hash)}`)
  const nonce = tx === null ? undefined : Number(tx.nonce)
  const gap = tx !== null && nonce !== undefined && next.value != null && next.value < nonce
  const waiting = status.status === 'pending' || status.status === 'inflight'
  return (
    <>
      <div class="crumb">Transaction</div>
      <h1>
        {waiting
          ? 'Waiting in the pool.'
          : status.status === 'dropped'
            ? 'Not in any block, and it will not be.'
            : 'This node does not know this transaction.'}
      </h1>
      <p class="lead">
        {waiting && !gap && 'It is about to be ordered. '}
        {waiting && gap && (
          <>
            It has nonce {count(nonce)}. Nonce {count(next.value ?? 0)} of <Id address={tx.from} /> was not sent yet.{' '}
          </>
        )}
        {status.status === 'dropped' && <>The node says: {status.reason ?? 'nothing'}. No gas was charged.</>}
        {status.status === 'unknown' && 'Another node may have it in its pool. '}
        {status.status !== 'dropped' && 'This page goes on by itself.'}
      </p>
      <p class="mono whole dim">
        {hash}
        <Copy value={hash} what="Copy the hash" />
      </p>
    </>
  )
}

function Failure({ tx, receipt, trace }: { tx: Form; receipt: Receipt; trace: Trace | undefined }) {
  const root = trace?.callTracer
  const error = root?.output && root.output.length >= 10 ? knownCall('error', root.output, tx.to) : undefined
  const simple = error === undefined || error.name === 'Error' || error.name === 'Panic' || error.arguments.length === 0
  return (
    <div class="failure">
      <p class="bad">
        <b>✕ {root ? simple ? <Reason data={root.output} at={tx.to} said={root.error} /> : error.name : 'failed'}</b>
      </p>
      {!simple && (
        <dl>
          {error.arguments.map((argument, i) => [
            <dt key={`t${i}`}>{argument.name || argument.type}</dt>,
            <dd key={`d${i}`}>
              <Value argument={argument} token={tx.to ?? undefined} />
            </dd>,
          ])}
        </dl>
      )}
      <p class="dim">
        Nothing was changed. {count(receipt.gasUsed)} gas of {count(tx.gas)} were used. <a href="#calls">See the calls</a>
      </p>
    </div>
  )
}

/** The input in words of 32 bytes, after the selector of a call. */
function RawInput({ input, call }: { input: Hex; call: boolean }) {
  const start = call ? 10 : 2
  const words = input.slice(start, start + 64 * maxWords).match(/.{1,64}/g) ?? []
  return (
    <details>
      <summary>Raw</summary>
      <pre>
        {call && `${selectorOf(input)}\n`}
        {words.join('\n')}
        {input.length > 64 * maxWords && '\n…'}
      </pre>
      <Copy value={input} what="Copy the input" />
    </details>
  )
}

/** The other applications of an atomic entry. Nothing for another entry, or if the node does not show it. */
function Partners({ lsn }: { lsn: bigint }) {
  const entry = useAnswer(`entry ${lsn}`, async () => (await entriesIn(lsn, lsn + 1n).catch(() => []))[0] ?? null).value
  const apps = entry ? appsOf(entry) : []
  if (apps.length < 2) return null
  return (
    <>
      <dt>Together with</dt>
      <dd>
        {apps.filter((app) => app !== 'ledger').join(', ')} in an <a href={entryURL(lsn)}>atomic commit</a>
      </dd>
    </>
  )
}

function Facts({ tx, receipt, block }: { tx: Form; receipt: Receipt | null; block: Header }) {
  const call = tx.to === null || tx.input === '0x' ? undefined : knownCall('function', tx.input, tx.to)
  const price = BigInt(receipt?.effectiveGasPrice ?? tx.gasPrice)
  return (
    <dl>
      <dt>Hash</dt>
      <dd class="mono whole">
        {tx.hash}
        <Copy value={tx.hash} what="Copy the hash" />
      </dd>
      <dt>In the log</dt>
      <dd>
        {block.logSequenceNumber ? (
          <>
            LSN <a href={entryURL(BigInt(block.logSequenceNumber))}>{count(block.logSequenceNumber)}</a>, ordered by <Engine engine={block.engine ?? ''} /> in
            epoch {count(block.epoch ?? '0x0')}
          </>
        ) : (
          'imported before the log began'
        )}
      </dd>
      {block.logSequenceNumber && <Partners lsn={BigInt(block.logSequenceNumber)} />}
      <dt>From</dt>
      <dd>
        <Id address={tx.from} /> <span class="dim">nonce {count(tx.nonce)}</span>
      </dd>
      <dt>To</dt>
      <dd>{tx.to ? <Id address={tx.to} /> : receipt?.contractAddress ? <Id address={receipt.contractAddress} contract /> : 'a new contract'}</dd>
      {BigInt(tx.value) > 0n && <dt>Value</dt>}
      {BigInt(tx.value) > 0n && <dd>{ether(BigInt(tx.value))}</dd>}
      {tx.input !== '0x' && <dt>Input</dt>}
      {tx.input !== '0x' && (
        <dd>
          {tx.to === null ? (
            <span class="dim">code and arguments of the constructor, {count((tx.input.length - 2) / 2)} bytes</span>
          ) : call ? (
            <>
              <b>{call.name}</b>(
              {call.arguments.map((a, i) => (
                <span key={i}>
                  {i > 0 && ', '}
                  {a.name && <span class="dim">{a.name}: </span>}
                  <Value argument={a} token={tx.to ?? undefined} />
                </span>
              ))}
              )
            </>
          ) : (
            <Unknown kind="function" id={selectorOf(tx.input)} data={tx.input} />
          )}
          <RawInput input={tx.input} call={tx.to !== null} />
        </dd>
      )}
      <dt>Gas</dt>
      <dd>
        {receipt && `${count(receipt.gasUsed)} of `}
        {count(tx.gas)} <span class="dim">{price === 0n ? 'at 0 wei: free' : `at ${ether(price)}: ${ether(price * BigInt(receipt?.gasUsed ?? 0))}`}</span>
      </dd>
    </dl>
  )
}

/** The transactions before and after one, in the order of the chain. */
async function neighboursOf(hash: Hex, { number, transactions }: NonNullable<Found['block']>): Promise<(Hex | undefined)[]> {
  const at = transactions.indexOf(hash)
  const inBlock = async (n: bigint): Promise<Hex[]> =>
    n < 0n ? [] : ((await rpc<Found['block']>('eth_getBlockByNumber', `0x${n.toString(16)}`, false))?.transactions ?? [])
  const [before, after] = await Promise.all([
    at > 0 ? transactions : inBlock(BigInt(number) - 1n),
    at + 1 < transactions.length ? transactions : inBlock(BigInt(number) + 1n),
  ])
  return [at > 0 ? before[at - 1] : before.at(-1), at + 1 < transactions.length ? after[at + 1] : after[0]]
}

function Neighbours({ hash, block }: { hash: Hex; block: NonNullable<Found['block']> }) {
  const answer = useAnswer(`neighbours ${hash}`, () => neighboursOf(hash, block))
  const [before, after] = answer.value ?? []
  useUntil(after !== undefined, answer.again)
  return (
    <nav aria-label="Neighbours">
      {before && (
        <a rel="prev" href={transactionURL(before)} aria-label="The transaction before" title="[">
          ←
        </a>
      )}
      {after && (
        <a rel="next" href={transactionURL(after)} aria-label="The next transaction" title="]">
          →
        </a>
      )}
    </nav>
  )
}

function Included({ tx, receipt, block, trace }: { tx: Form; receipt: Receipt | null; block: NonNullable<Found['block']>; trace: Answer<Trace> }) {
  useHere(block.logSequenceNumber === undefined ? undefined : BigInt(block.logSequenceNumber))
  useTitle(`Transaction ${shortHash(tx.hash)}`)
  const lines = trace.value ? linesOf(trace.value.callTracer) : []
  const caught = lines.filter((l) => l.caught).length
  const failed = receipt?.status === '0x0'
  const changes = trace.value ? changedAccounts(trace.value).length : 0
  return (
    <>
      <div class="crumb">
        Transaction <Neighbours hash={tx.hash} block={block} />
      </div>
      <h1 class="sentence">
        <Sentence tx={tx} receipt={receipt} />
        {failed && <span class="bad">. It failed.</span>}
      </h1>
      <p class="lead">
        Included in block <a href={blockURL(BigInt(block.number))}>{count(block.number)}</a>, {momentInFull(timeOf(block))}.{' '}
        {caught > 0 && !failed && (
          <>
            {caught === 1 ? 'One call inside it failed and was caught.' : `${caught} calls inside it failed and were caught.`} <a href="#calls">See where</a>
          </>
        )}
      </p>
      {failed && receipt && <Failure tx={tx} receipt={receipt} trace={trace.value} />}
      <OnPage
        parts={[
          ['summary', 'Summary'],
          ['calls', `Calls ${lines.filter((l) => !l.event).length || ''}`],
          ['state', `State ${changes || ''}`],
          ['proof', 'Proof'],
          ['raw', 'Raw'],
        ]}
      />
      <section class="cols" id="summary">
        <div>
          <Facts tx={tx} receipt={receipt} block={block} />
        </div>
        <div>{trace.value && <ChangedHands root={trace.value.callTracer} />}</div>
      </section>
      <section id="calls">
        <header>
          <h2>Calls and events</h2>
          <span class="dim small wide">full: gas of the call itself; faint: of what it called</span>
        </header>
        {trace.value ? (
          <CallTree root={trace.value.callTracer} />
        ) : trace.error ? (
          <Refused error={trace.error} again={trace.again} />
        ) : (
          <Shown answer={trace} children={() => null} />
        )}
      </section>
      {trace.value && changes > 0 && (
        <section id="state">
          <header>
            <h2>State changes</h2>
          </header>
          <StateDiff trace={trace.value} />
        </section>
      )}
      <section id="proof">
        <header>
          <h2>Proof</h2>
        </header>
        <Proof key={tx.hash} hash={tx.hash} />
      </section>
      <section id="raw">
        <header>
          <h2>Raw</h2>
          <Copy value={JSON.stringify({ transaction: tx, receipt }, null, 2)} what="Copy the JSON" />
        </header>
        <details class="sheet pad">
          <summary>Transaction and receipt as JSON</summary>
          <pre>{JSON.stringify({ transaction: tx, receipt }, null, 2)}</pre>
        </details>
      </section>
    </>
  )
}

/** What a transaction did, or why it did nothing. */
export function Transaction({ id }: { id: string }) {
  const answer = useAnswer(`tx ${id}`, () => find(id), undefined)
  const included = answer.value?.block != null
  // Nearly all transactions that people open are in a block, so the trace is asked for at once.
  const outside = answer.value !== undefined && !included
  const trace = useAnswer(`trace ${id} ${outside}`, async () => (outside ? Promise.reject(new Error('not included yet')) : traceOf(id)))
  useUntil(included, answer.again)
  return (
    <Shown answer={answer} rows={8}>
      {({ tx, receipt, block, status }) =>
        tx && block ? <Included tx={tx} receipt={receipt} block={block} trace={trace} /> : <Outside hash={id} tx={tx} status={status} />
      }
    </Shown>
  )
}
