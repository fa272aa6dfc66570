import { Cell, DataPage, Whole } from '../components/DataPage.tsx'
import { Field, Filter } from '../components/Filter.tsx'
import { More } from '../components/More.tsx'
import { Shown } from '../components/Shown.tsx'
import { count, size } from '../format/number.ts'
import { bytesInHex } from '../format/text.ts'
import { useAnswer } from '../node/answers.ts'
import { query, queryPage } from '../node/query.ts'
import { place } from '../place.ts'
import { keysURL, withQuery } from '../url.ts'

function Key({ name }: { name: string }) {
  const answer = useAnswer(`key ${name}`, () => query('SELECT value, revision, created, version, lease FROM kv.current WHERE key = $1', name))
  return (
    <Shown answer={answer}>
      {({ rows: [row] }) => {
        if (row === undefined) return <p class="sheet pad dim">There is no such key, or you may not read it.</p>
        const [value, revision, created, version, lease] = row
        return (
          <div class="sheet pad">
            <dl>
              <dt>Key</dt>
              <dd>
                <Cell value={name} length={2000} />
              </dd>
              <dt>Revision</dt>
              <dd>
                {count(revision ?? 0)} <span class="dim">created at {count(created ?? 0)}</span>
              </dd>
              <dt>Version</dt>
              <dd>{count(version ?? 0)}</dd>
              <dt>Lease</dt>
              <dd>{lease === '0' ? 'none' : BigInt(lease ?? 0).toString(16)}</dd>
            </dl>
            <Whole value={value ?? ''} />
          </div>
        )
      }}
    </Shown>
  )
}

// A key that is no text is in hexadecimal, also if its prefix is a text.
const list = `SELECT key, substr(value, 1, 201), octet_length(value), revision FROM kv.current
  WHERE key >= $1 AND (key >= $2 AND key <= $3 OR key >= $4 AND key <= $5) ORDER BY key`

const range = (prefix: string): string[] => [prefix, `${prefix}\u{10ffff}`]

function List({ prefix, from }: { prefix: string; from: string }) {
  const answer = useAnswer(`keys ${JSON.stringify([prefix, from])}`, () => queryPage(list, from, ...range(prefix), ...range(`\\x${bytesInHex(prefix)}`)))
  return (
    <Shown answer={answer} rows={12}>
      {({ rows, next }) =>
        rows.length === 0 ? (
          <p class="sheet pad dim">There are no such keys, or you may not read them.</p>
        ) : (
          <>
            <div class="sheet">
              <table>
                <thead>
                  <tr>
                    <th>Key</th>
                    <th>Value</th>
                    <th class="num wide">Size as text</th>
                    <th class="num wide">Revision</th>
                  </tr>
                </thead>
                <tbody>
                  {rows.map(([key, value, bytes, revision]) => (
                    <tr key={key} data-row>
                      <td class="cut half">
                        <a href={withQuery(keysURL, new URLSearchParams(), { prefix: prefix || undefined, key: key ?? '' })}>
                          <Cell value={key} />
                        </a>
                      </td>
                      <td class="cut half">
                        <Cell value={value} />
                      </td>
                      <td class="num dim wide">{size(bytes ?? 0)}</td>
                      <td class="num dim wide">{count(revision ?? 0)}</td>
                    </tr>
                  ))}
                </tbody>
              </table>
            </div>
            <More next={next}>Further keys</More>
          </>
        )
      }
    </Shown>
  )
}

/** The keys of the key-value store, and one of them. */
export function Keys() {
  const asked = place.value.query
  const [prefix, key] = [asked.get('prefix') ?? '', asked.get('key')]
  return (
    <DataPage title="Keys" lead="The key-value store, as this node has it. Bytes that are no text are shown in hexadecimal.">
      <Filter action="List">
        <Field name="prefix" label="Prefix" hint="Prefix, such as /registry/" />
      </Filter>
      {key === null ? <List prefix={prefix} from={asked.get('cursor') ?? ''} /> : <Key name={key} />}
    </DataPage>
  )
}
