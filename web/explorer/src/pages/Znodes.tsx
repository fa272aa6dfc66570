import { Cell, DataPage, Whole } from '../components/DataPage.tsx'
import { More } from '../components/More.tsx'
import { Refused } from '../components/Obstacle.tsx'
import { Shown } from '../components/Shown.tsx'
import { count } from '../format/number.ts'
import { type Answer, useAnswer } from '../node/answers.ts'
import { query, queryPage, type Result } from '../node/query.ts'
import { place } from '../place.ts'
import { znodeURL } from '../url.ts'

/** Links to the root, to the other ancestors, and to the znode itself. */
function Path({ path }: { path: string }) {
  const names = path.split('/').filter(Boolean)
  return (
    <nav class="path" aria-label="Path">
      <a href={znodeURL('/')}>root</a>
      {names.map((name, i) => [
        <span key={`slash ${i}`} class="dim">
          /
        </span>,
        <a key={i} href={znodeURL(`/${names.slice(0, i + 1).join('/')}`)}>
          <Cell value={name} length={64} />
        </a>,
      ])}
    </nav>
  )
}

const kind = (session: string | null | undefined): string => (session == null ? 'persistent' : `ephemeral, session 0x${BigInt.asUintN(64, BigInt(session)).toString(16)}`)

function Znode({ answer }: { answer: Answer<Result> }) {
  return (
    <Shown answer={answer} rows={3}>
      {({ rows: [row] }) => {
        if (row === undefined) return <p class="sheet pad dim">There is no such znode, or you may not see it.</p>
        const [data, version, modified, session] = row
        return (
          <div class="sheet pad">
            <dl>
              <dt>Kind</dt>
              <dd>{kind(session)}</dd>
              <dt>Version</dt>
              <dd>{count(version ?? 0)}</dd>
              <dt>Modified</dt>
              <dd>{modified}</dd>
              {!data && <dt>Data</dt>}
              {!data && <dd class="dim">{data === '' ? 'empty' : 'none, or its ACL hides it'}</dd>}
            </dl>
            {data && <Whole value={data} />}
          </div>
        )
      }}
    </Shown>
  )
}

// "0" follows "/", so the range has the descendants. A child has no further slash.
const children = `SELECT path, substr(data, 1, 201), session FROM zookeeper.nodes
  WHERE path >= $1 AND path < $2 AND path <> '/' AND strpos(substr(path, $3::int), '/') = 0 ORDER BY path`

function Children({ path, cursor }: { path: string; cursor: string | null }) {
  const parent = path === '/' ? '' : path
  const answer = useAnswer(`children ${JSON.stringify([path, cursor])}`, () => queryPage(children, cursor ?? `${parent}/`, `${parent}0`, String([...parent].length + 2)))
  return (
    <Shown answer={answer} rows={6}>
      {({ rows, next }) =>
        rows.length === 0 ? (
          <p class="sheet pad dim">It has no children that you may see.</p>
        ) : (
          <>
            <div class="sheet">
              <table>
                <thead>
                  <tr>
                    <th>Name</th>
                    <th>Data</th>
                  </tr>
                </thead>
                <tbody>
                  {rows.map(([child, data, session]) => (
                    <tr key={child} data-row>
                      <td class="cut half">
                        <a href={znodeURL(child ?? '/')}>
                          <Cell value={child?.slice(parent.length + 1)} />
                        </a>{' '}
                        {session !== null && <span class="tag">ephemeral</span>}
                      </td>
                      <td class="cut half">{data && <Cell value={data} />}</td>
                    </tr>
                  ))}
                </tbody>
              </table>
            </div>
            <More next={next}>Further children</More>
          </>
        )
      }
    </Shown>
  )
}

function Tree({ path }: { path: string }) {
  const answer = useAnswer(`znode ${path}`, () => query('SELECT data, version, modified, session FROM zookeeper.nodes WHERE path = $1', path))
  if (answer.error) return <Refused error={answer.error} again={answer.again} />
  return (
    <>
      <Path path={path} />
      <section class="cols below">
        <div>
          <section>
            <header>
              <h2>Children</h2>
            </header>
            <Children path={path} cursor={place.value.query.get('cursor')} />
          </section>
        </div>
        <div>
          <section>
            <header>
              <h2>This znode</h2>
            </header>
            <Znode answer={answer} />
          </section>
        </div>
      </section>
    </>
  )
}

/** A znode of the ZooKeeper tree, with its children. */
export function Znodes() {
  return (
    <DataPage title="Znodes" lead="The ZooKeeper tree, as this node has it.">
      <Tree path={place.value.query.get('path') || '/'} />
    </DataPage>
  )
}
