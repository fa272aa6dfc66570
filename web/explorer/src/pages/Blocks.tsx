import { BlockTable } from '../components/BlockTable.tsx'
import { NewRows } from '../components/NewRows.tsx'
import { Shown } from '../components/Shown.tsx'
import { useRows } from '../components/useRows.ts'
import { count } from '../format/number.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { type BlockRow, blocksFrom } from '../node/blocks.ts'
import { beat, head } from '../node/live.ts'
import { place } from '../place.ts'
import { blocksURL, withQuery } from '../url.ts'

const pageSize = 50

function List({ rows, live }: { rows: BlockRow[]; live: boolean }) {
  const list = useRows(rows, ({ block }) => block.hash)
  const last = BigInt(rows.at(-1)?.block.number ?? 0)
  return (
    <>
      <section {...(live ? list.attention : {})}>
        <header>
          <h2>{live ? 'Newest first' : `From ${count(rows[0]?.block.number ?? 0)} on`}</h2>
          {live && list.waiting > 0 ? <NewRows {...list} /> : !live && <a href={blocksURL}>Newest</a>}
        </header>
        <BlockTable rows={live ? list.rows : rows} more />
      </section>
      {last > 0n && (
        <p class="more">
          <a class="btn" href={withQuery(blocksURL, new URLSearchParams(), { before: String(last) })}>
            Earlier blocks
          </a>
        </p>
      )}
    </>
  )
}

export function Blocks(_: { id: string }) {
  useTitle('Blocks')
  const before = place.value.query.get('before')
  const live = before === null
  const newest = live ? BigInt(head.value?.number ?? 0) : BigInt(before) - 1n
  const answer = useAnswer(live ? 'blocks' : `blocks ${before}`, () => blocksFrom(newest, pageSize), live ? beat.value : 0)
  return (
    <>
      <h1>Blocks</h1>
      <p class="lead">A block is what the engine ordered together. It is final: it never changes and is never replaced.</p>
      <Shown answer={answer} rows={20}>
        {(rows) => <List rows={rows} live={live} />}
      </Shown>
    </>
  )
}
