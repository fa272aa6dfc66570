import { useState } from 'preact/hooks'
import { getAddress, isAddress } from 'viem'
import { Code } from '../components/Code.tsx'
import { Copy } from '../components/Copy.tsx'
import { Events } from '../components/Events.tsx'
import { Called, Id } from '../components/Id.tsx'
import { Identicon } from '../components/Identicon.tsx'
import { Shown } from '../components/Shown.tsx'
import { Storage } from '../components/Storage.tsx'
import { TransactionTable } from '../components/TransactionTable.tsx'
import { UseContract } from '../components/UseContract.tsx'
import { count, counted, ether } from '../format/number.ts'
import { shortAddress, visible } from '../format/text.ts'
import { useTitle } from '../here.ts'
import { type Account, accountAt, transactionsOf } from '../node/account.ts'
import { answers, useAnswer } from '../node/answers.ts'
import { contractOf } from '../node/contracts.ts'
import { beat } from '../node/live.ts'
import { nameOf } from '../node/names.ts'
import { rpc } from '../node/rpc.ts'
import { place } from '../place.ts'
import { transactionURL, withQuery } from '../url.ts'
import { NotFound } from './NotFound.tsx'

const pageSize = 25

/** What an account may do, if the ledger restricts anything. */
function Permissions({ account: { permissions: p } }: { account: Account }) {
  if (!p.restrictSend && !p.restrictDeploy) return null
  const may = [p.maySend && 'send', p.mayDeploy && 'create contracts', p.administer && 'change permissions'].filter(Boolean)
  return <>{may.length === 0 ? 'This ledger is restricted, and the account may not send. ' : `It may ${may.join(', ').replace(/, ([^,]*)$/, ' and $1')}. `}</>
}

function Sentence({ account, block }: { account: Account; block: string }) {
  return (
    <p class="lead">
      {(account.size === 0 || account.balance > 0n || block !== 'latest') && (
        <>
          {block === 'latest' ? 'It has' : `After block ${count(block)}, it had`} {ether(account.balance)}
          {account.size === 0 && ` and ${block === 'latest' ? 'has' : 'had'} sent ${counted(account.nonce, 'transaction')}`}.{' '}
        </>
      )}
      {account.creator && (
        <>
          Created by <Id address={account.creator.creator} /> in <a href={transactionURL(account.creator.hash)}>a transaction</a>.{' '}
        </>
      )}
      {account.size === 0 && <Permissions account={account} />}
    </p>
  )
}

function History({ address }: { address: string }) {
  const before = place.value.query.get('before')
  const answer = useAnswer(`txs of ${address} ${before}`, () => transactionsOf(address, BigInt(before ?? 0), pageSize), before === null ? beat.value : 0)
  return (
    <section>
      <header>
        <h2>Transactions</h2>
        <span class="dim small">also those that reached it through contracts</span>
      </header>
      <Shown answer={answer}>
        {({ rows, next }) => (
          <>
            {rows.length === 0 ? (
              <p class="sheet pad dim">None yet. They appear here as soon as there is one.</p>
            ) : (
              <TransactionTable rows={rows} within={address} gas />
            )}
            {next !== undefined && (
              <p class="more">
                <a class="btn" href={withQuery(place.value.path, place.value.query, { before: String(next) })}>
                  Earlier ones
                </a>
              </p>
            )}
          </>
        )}
      </Shown>
    </section>
  )
}

/** What a user of this node calls an address. */
function Label({ address, label }: { address: string; label: string }) {
  const [open, setOpen] = useState(false)
  const [problem, setProblem] = useState('')
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    const text = String(new FormData(event.currentTarget as HTMLFormElement).get('label')).trim()
    try {
      await rpc('ledger_setName', address, text)
      answers.clear()
      setOpen(false)
    } catch (error) {
      setProblem((error as Error).message)
    }
  }
  if (!open) {
    return (
      <button type="button" class="link" onClick={() => setOpen(true)}>
        {label ? 'Change the name' : 'Name it'}
      </button>
    )
  }
  return (
    <form class="goto" onSubmit={(event) => void submit(event)}>
      <input name="label" aria-label="Name" defaultValue={label} maxLength={64} placeholder="Name for users of this node" autoFocus />
      <button class="btn sm">Save</button>
      {problem && <small class="bad">✕ {problem}</small>}
    </form>
  )
}

const contractSections = [
  ['use', 'Use'],
  ['txs', 'Transactions'],
  ['events', 'Events'],
  ['code', 'Code'],
  ['storage', 'Storage'],
] as const

function Sections({ shown }: { shown: string }) {
  return (
    <nav class="on-page" aria-label="Sections">
      {contractSections.map(([id, text]) => (
        <a
          key={id}
          href={withQuery(place.value.path, place.value.query, { show: id === 'use' ? undefined : id, cursor: undefined, before: undefined })}
          aria-current={id === shown ? 'page' : undefined}
        >
          {text}
        </a>
      ))}
    </nav>
  )
}

function ContractSections({ address, block }: { address: string; block: string }) {
  const shown = place.value.query.get('show') ?? 'use'
  const contract = contractOf(address)
  return (
    <>
      <Sections shown={shown} />
      {shown === 'txs' && <History address={address} />}
      {shown === 'events' && <Events address={address} />}
      {shown === 'code' && <Code address={address} contract={contract} block={block} />}
      {shown === 'storage' && <Storage address={address} layout={contract?.storageLayout} block={block} />}
      {shown === 'use' && contract !== undefined && <UseContract address={address} contract={contract} block={block} />}
    </>
  )
}

/** An account or a contract. */
export function Address({ id }: { id: string }) {
  if (!isAddress(id, { strict: false })) return <NotFound />
  return <Known address={getAddress(id)} />
}

/** The block in the URL, at which everything is shown. */
function blockIn(query: URLSearchParams): string {
  const at = query.get('at')
  return at !== null && /^\d{1,18}$/.test(at) ? `0x${BigInt(at).toString(16)}` : 'latest'
}

function Known({ address }: { address: string }) {
  const name = nameOf(address)
  const block = blockIn(place.value.query)
  useTitle(visible(name?.label ?? name?.contract ?? shortAddress(address)))
  const account = useAnswer(`account ${address} ${block}`, () => accountAt(address, block), block === 'latest' ? beat.value : 0)
  const isContract = account.value !== undefined && account.value.size > 0
  const known = name?.label || name?.contract || name?.symbol
  return (
    <>
      <div class="title">
        <span class={isContract ? 'id c big' : 'id big'}>
          <Identicon address={address} />
        </span>
        <div>
          <h1>{known ? <Called address={address} /> : isContract ? 'A contract without a name' : 'Account'}</h1>
          <p class="mono dim whole">
            {address}
            <Copy value={address} what="Copy the address" />
          </p>
          <Label address={address} label={name?.label ?? ''} />
        </div>
      </div>
      <Shown answer={account} rows={1}>
        {(value) => (
          <>
            <Sentence account={value} block={block} />
            {isContract ? <ContractSections address={address} block={block} /> : <History address={address} />}
          </>
        )}
      </Shown>
    </>
  )
}
