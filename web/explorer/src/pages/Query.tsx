import { useState } from 'preact/hooks'
import { Cell, DataPage } from '../components/DataPage.tsx'
import { Refused } from '../components/Obstacle.tsx'
import { Waiting } from '../components/Shown.tsx'
import { counted } from '../format/number.ts'
import { visible } from '../format/text.ts'
import { duration } from '../format/time.ts'
import { query, type Result } from '../node/query.ts'
import { place } from '../place.ts'

const tables = "SELECT table_schema, table_name FROM information_schema.tables\nWHERE table_schema NOT IN ('pg_catalog', 'information_schema') ORDER BY 1, 2"

function Rows({ result: { columns, rows, more }, took }: { result: Result; took: number }) {
  return (
    <>
      <p class="dim said" role="status">
        {more ? 'The first ' : ''}
        {counted(rows.length, 'row')}, in {duration(took)}
      </p>
      {columns.length > 0 && (
        <div class="sheet" tabIndex={0} role="region" aria-label="Result">
          <table>
            <thead>
              <tr>
                {columns.map((name, i) => (
                  <th key={i}>
                    <bdi>{visible(name)}</bdi>
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {rows.map((row, i) => (
                <tr key={i}>
                  {row.map((value, j) => (
                    <td key={j}>
                      <Cell value={value} length={100} />
                    </td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </>
  )
}

type Run = { waits: true } | { result: Result; took: number } | { error: Error }

/** A statement and its rows. A link can fill in the statement, but only the reader runs it. */
export function Query() {
  const [sql, setSQL] = useState(place.value.query.get('sql') ?? tables)
  const [run, setRun] = useState<Run | undefined>(undefined)
  const waits = run !== undefined && 'waits' in run
  const start = (): void => {
    if (waits) return
    const began = performance.now()
    setRun({ waits: true })
    query(sql).then(
      (result) => setRun({ result, took: performance.now() - began }),
      (error: Error) => setRun({ error }),
    )
  }
  const submit = (event: Event): void => {
    event.preventDefault()
    start()
  }
  return (
    <DataPage title="Query" lead="One statement of PostgreSQL's SQL on the tables of the log and of its applications. It can only read.">
      <form class="ask" onSubmit={submit}>
        <textarea
          class="box mono"
          aria-label="Statement"
          rows={5}
          spellcheck={false}
          value={sql}
          onInput={(event) => setSQL(event.currentTarget.value)}
          onKeyDown={(event) => event.key === 'Enter' && (event.ctrlKey || event.metaKey) && submit(event)}
        />
        <p class="in">
          <button class="btn main" disabled={waits}>
            Run
          </button>
          <kbd class="wide">Ctrl Enter</kbd>
        </p>
      </form>
      {run && ('waits' in run ? <Waiting rows={4} /> : 'error' in run ? <Refused error={run.error} again={start} /> : <Rows {...run} />)}
    </DataPage>
  )
}
