import { Choice } from '../components/Choice.tsx'
import { FirstSteps } from '../components/FirstSteps.tsx'
import { NewRows } from '../components/NewRows.tsx'
import { Shown } from '../components/Shown.tsx'
import { TransactionTable } from '../components/TransactionTable.tsx'
import { useRows } from '../components/useRows.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { beat } from '../node/live.ts'
import type { Paged } from '../node/paged.ts'
import { type Kind, type Listed, newestTransactions } from '../node/transactions.ts'
import { go, place } from '../place.ts'
import { transactionsURL, withQuery } from '../url.ts'

const pageSize = 50

const kinds = [
  ['all', 'All'],
  ['call', 'Calls'],
  ['payment', 'Payments'],
  ['creation', 'New contracts'],
  ['failed', 'Failed'],
] as const

type Choices = (typeof kinds)[number][0]

function List({ page, live, kind }: { page: Paged<Listed>; live: boolean; kind: Kind | undefined }) {
  const list = useRows(page.items, (row) => row.transaction.hash)
  const query = place.value.query
  if (page.items.length === 0 && live && kind === undefined) return <FirstSteps />
  return (
    <>
      <section {...(live ? list.attention : {})}>
        <header>
          <h2>{live ? 'Newest first' : 'Earlier ones'}</h2>
          {live && list.waiting > 0 ? <NewRows {...list} /> : !live && <a href={withQuery(transactionsURL, query, { cursor: undefined })}>Newest</a>}
        </header>
        {page.items.length > 0 ? (
          <TransactionTable rows={live ? list.rows : page.items} gas />
        ) : (
          <p class="sheet pad dim">{page.next === null ? 'There is none.' : 'There is none among the blocks that were searched in this time.'}</p>
        )}
      </section>
      {page.next !== null && (
        <p class="more">
          <a class="btn" href={withQuery(transactionsURL, query, { cursor: page.next })}>
            Earlier transactions
          </a>
        </p>
      )}
    </>
  )
}

export function Transactions(_: { id: string }) {
  useTitle('Transactions')
  const { query } = place.value
  const cursor = query.get('cursor')
  const chosen = kinds.find(([kind]) => kind === query.get('kind'))?.[0] ?? 'all'
  const kind = chosen === 'all' ? undefined : chosen
  const live = cursor === null
  const answer = useAnswer(`txs ${chosen} ${cursor}`, () => newestTransactions(cursor, pageSize, kind), live ? beat.value : 0)
  const choose = (next: Choices): void => go(withQuery(transactionsURL, new URLSearchParams(), { kind: next === 'all' ? undefined : next }))
  return (
    <>
      <h1>Transactions</h1>
      <p class="lead">What members and users of this chain did, in the order of the log.</p>
      <p class="below">
        <Choice label="Kind" options={kinds} value={chosen} onChange={choose} />
      </p>
      <Shown answer={answer} rows={20}>
        {(page) => <List key={chosen} page={page} live={live} kind={kind} />}
      </Shown>
    </>
  )
}
