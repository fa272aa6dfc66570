import { Cell, DataPage } from '../components/DataPage'
import { More } from '../components/More'
import { Shown } from '../components/Shown'
import { useEvery } from '../components/useEvery'
import { count, size } from '../format/number'
import { useAnswer } from '../node/answers'
import { query, queryPage } from '../node/query'
import { place } from '../place'
import { statementURL } from '../url'

const topics = 'SELECT topic, count(*), sum(next_offset - first_offset), sum(bytes) FROM topics.partitions WHERE topic >= $1 GROUP BY topic ORDER BY topic'
const groups = 'SELECT name, topic, state, members, sum(lag) FROM topics.groups GROUP BY 1, 2, 3, 4 ORDER BY 5 DESC NULLS LAST, 1, 2'

const messagesOf = (topic: string): string => `SELECT * FROM topics.messages WHERE topic = '${topic.replaceAll("'", "''")}' LIMIT 100`

function TopicList({ from, refresh }: { from: string; refresh: number }) {
  const answer = useAnswer(`topics ${from}`, () => queryPage(topics, from), refresh)
  return (
    <Shown answer={answer} rows={6}>
      {({ rows, next }) =>
        rows.length === 0 ? (
          <p class="sheet pad dim">There are no topics that you may read.</p>
        ) : (
          <>
            <div class="sheet">
              <table aria-label="Topics">
                <thead>
                  <tr>
                    <th>Topic</th>
                    <th class="num">Partitions</th>
                    <th class="num">Offsets</th>
                    <th class="num">Size</th>
                  </tr>
                </thead>
                <tbody>
                  {rows.map(([topic, partitions, offsets, bytes]) => (
                    <tr key={topic} data-row>
                      <td class="cut">
                        <a href={statementURL(messagesOf(topic ?? ''))}>
                          <Cell value={topic} />
                        </a>
                      </td>
                      <td class="num">{count(partitions ?? 0)}</td>
                      <td class="num">{count(offsets ?? 0)}</td>
                      <td class="num dim">{size(bytes ?? 0)}</td>
                    </tr>
                  ))}
                </tbody>
              </table>
            </div>
            <More next={next}>Further topics</More>
          </>
        )
      }
    </Shown>
  )
}

function Groups({ refresh }: { refresh: number }) {
  const answer = useAnswer('groups', () => query(groups), refresh)
  return (
    <Shown answer={answer} rows={6}>
      {({ rows, more }) =>
        rows.length === 0 ? (
          <p class="sheet pad dim">No group that you may read has committed an offset.</p>
        ) : (
          <div class="sheet">
            <table aria-label="Groups">
              <thead>
                <tr>
                  <th>Group</th>
                  <th>Topic</th>
                  <th class="wide">State</th>
                  <th class="num">Members</th>
                  <th class="num">Lag</th>
                </tr>
              </thead>
              <tbody>
                {rows.map(([name, topic, state, members, lag]) => (
                  <tr key={`${topic} ${name}`}>
                    <td class="cut half">
                      <Cell value={name} />
                    </td>
                    <td class="cut half">
                      <Cell value={topic} />
                    </td>
                    <td class="dim wide">{state}</td>
                    <td class="num">{count(members ?? 0)}</td>
                    <td class="num">{lag == null ? '–' : count(lag)}</td>
                  </tr>
                ))}
                {more && (
                  <tr class="gap">
                    <td colSpan={5}>Groups with less lag are left out</td>
                  </tr>
                )}
              </tbody>
            </table>
          </div>
        )
      }
    </Shown>
  )
}

/** The topics, and how far their consumer groups are behind. */
export function Topics() {
  const refresh = useEvery(5000)
  return (
    <DataPage title="Topics" lead="A group's lag is the number of offsets between its committed ones and the ends of the partitions.">
      <section class="cols two">
        <div>
          <section>
            <header>
              <h2>Stored topics</h2>
            </header>
            <TopicList from={place.value.query.get('cursor') ?? ''} refresh={refresh} />
          </section>
        </div>
        <div>
          <section>
            <header>
              <h2>Groups, by lag</h2>
            </header>
            <Groups refresh={refresh} />
          </section>
        </div>
      </section>
    </DataPage>
  )
}
