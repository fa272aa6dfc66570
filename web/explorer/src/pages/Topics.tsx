import { Cell, DataPage, Whole } from '../components/DataPage.tsx'
import { Field, Filter, Select } from '../components/Filter.tsx'
import { More } from '../components/More.tsx'
import { Section } from '../components/Section.tsx'
import { Shown } from '../components/Shown.tsx'
import { Table } from '../components/Table.tsx'
import { useEvery } from '../components/useEvery.ts'
import { count, counted, size } from '../format/number.ts'
import { textOfHex } from '../format/text.ts'
import { momentInFull } from '../format/time.ts'
import { useAnswer } from '../node/answers.ts'
import { type Found, maxPartitions, newestMessages, type Partition, partitionsOf } from '../node/messages.ts'
import { query, queryPage } from '../node/query.ts'
import { place } from '../place.ts'
import { topicsURL, topicURL } from '../url.ts'

const topics = `SELECT topic, count(*), sum(next_offset - first_offset), sum(bytes) FROM topics.partitions
  WHERE topic >= $1 AND strpos(lower(topic), lower($2)) > 0 GROUP BY topic ORDER BY topic`
const groups = `SELECT name, topic, state, members, sum(lag) FROM topics.groups
  WHERE strpos(lower(topic), lower($1)) > 0 OR strpos(lower(name), lower($1)) > 0 GROUP BY 1, 2, 3, 4 ORDER BY 5 DESC NULLS LAST, 1, 2 LIMIT 101`
const consumers = 'SELECT name, state, members, partition, "offset", lag FROM topics.groups WHERE topic = $1 ORDER BY 6 DESC NULLS LAST, 1, 4 LIMIT 101'
const maxGroups = 100

const lagOf = (lag: string | null | undefined): string => (lag == null ? '–' : count(lag))

const TopicLink = ({ topic }: { topic: string | null | undefined }) => (
  <a href={topicURL(topic ?? '')}>
    <Cell value={topic} />
  </a>
)

function AllTopics({ refresh }: { refresh: number }) {
  const asked = place.value.query
  const [from, name] = [asked.get('cursor') ?? '', asked.get('name') ?? '']
  const answer = useAnswer(`topics ${JSON.stringify([from, name])}`, () => Promise.all([queryPage(topics, from, name), query(groups, name)]), refresh)
  return (
    <>
      <Filter action="Find">
        <Field name="name" label="Name" hint="Part of a topic's or a group's name" />
      </Filter>
      <Shown answer={answer} rows={6}>
        {([{ rows, next }, lagging]) => (
          <div class="cols two">
            <div>
              <Section title="Stored topics">
                <Table
                  label="Topics"
                  rows={rows}
                  empty="There are no such topics, or you may not read them."
                  columns={[
                    ['Topic', (row) => <TopicLink topic={row[0]} />, 'cut'],
                    ['Partitions', (row) => count(row[1] ?? 0), 'num'],
                    ['Offsets', (row) => count(row[2] ?? 0), 'num'],
                    ['Size', (row) => size(row[3] ?? 0), 'num dim'],
                  ]}
                />
                <More next={next}>Further topics</More>
              </Section>
            </div>
            <div>
              <Section title="Groups, by lag">
                <Table
                  label="Groups"
                  rows={lagging.rows.slice(0, maxGroups)}
                  empty="No such group that you may read has committed an offset."
                  foot={lagging.rows.length > maxGroups && 'Groups with less lag are left out'}
                  columns={[
                    ['Group', (row) => <Cell value={row[0]} />, 'cut half'],
                    ['Topic', (row) => <TopicLink topic={row[1]} />, 'cut half'],
                    ['State', (row) => row[2], 'dim wide'],
                    ['Members', (row) => count(row[3] ?? 0), 'num'],
                    ['Lag', (row) => lagOf(row[4]), 'num'],
                  ]}
                />
              </Section>
            </div>
          </div>
        )}
      </Shown>
    </>
  )
}

const Bytes = ({ hex, length }: { hex: string | null | undefined; length: number }) => <Cell value={hex == null ? null : textOfHex(hex)} length={length} />

/** The bytes of a value that a page shows. The node cuts a longer text. */
const maxValue = 32_000

function OneMessage({ topic, partition, offset }: { topic: string; partition: string; offset: string }) {
  const sql = `SELECT extract(epoch FROM time), substr(encode(key, 'hex'), 1, 4000), headers, octet_length(value), substr(encode(value, 'hex'), 1, ${2 * maxValue})
    FROM topics.messages WHERE topic = $1 AND partition = $2 AND "offset" = $3`
  const answer = useAnswer(`message ${topic} ${partition} ${offset}`, () => query(sql, topic, partition, offset))
  return (
    <Section title={`Offset ${count(offset)} of partition ${partition}`} aside={<a href={topicURL(topic)}>Newest messages</a>}>
      <Shown answer={answer}>
        {({ rows: [row] }) => {
          if (row === undefined) return <p class="sheet pad dim">This offset has no committed message. The retention may have deleted it.</p>
          const [at, key, headers, bytes, value] = row
          return (
            <div class="sheet pad">
              <dl>
                <dt>Time</dt>
                <dd>{at == null ? 'none' : momentInFull(new Date(1000 * Number(at)))}</dd>
                <dt>Key</dt>
                <dd>
                  <Bytes hex={key} length={2000} />
                </dd>
                <dt>Headers</dt>
                <dd>{headers == null ? 'none' : <Cell value={headers} length={2000} />}</dd>
                <dt>Value</dt>
                <dd>
                  {bytes == null ? 'none: the message is a tombstone' : size(bytes)}
                  {Number(bytes) > maxValue && `, of which the first ${size(maxValue)} follow`}
                </dd>
              </dl>
              {value != null && <Whole value={textOfHex(value)} />}
            </div>
          )
        }}
      </Shown>
    </Section>
  )
}

function MessageTable({ topic, found: { messages, depth, partial, before }, several, searched }: { topic: string; found: Found; several: boolean; searched: boolean }) {
  const read = `${counted(depth, 'offset')}${several ? ' of each partition' : ''}`
  return (
    <>
      <Table
        label="Messages"
        rows={messages}
        empty={searched ? `No message matches${partial ? ` in these ${read}` : ''}.` : partial ? `These ${read} have no committed message.` : 'There are no messages.'}
        columns={[
          ['Partition', (m) => m.partition, 'num wide dim'],
          ['Offset', (m) => <a href={topicURL(topic, { partition: String(m.partition), offset: String(m.offset) })}>{count(m.offset)}</a>, 'num'],
          ['Time', (m) => (m.time ? momentInFull(m.time) : '–'), 'dim wide'],
          ['Key', (m) => <Bytes hex={m.key} length={16} />],
          ['Value', (m) => <Bytes hex={m.value} length={200} />, 'cut line-only'],
          ['Size', (m) => size(m.size), 'num dim wide'],
        ]}
      />
      {several && partial && <p class="below dim">{searched && `The search has read the newest ${read}. `}Choose a partition to go further back.</p>}
      <More next={before === null ? null : String(before)}>{searched ? 'Search older messages' : 'Older messages'}</More>
    </>
  )
}

/** A parameter of the page that is a number. */
const numberIn = (name: string): string | undefined => /^\d{1,18}$/.exec(place.value.query.get(name) ?? '')?.[0]

function Messages({ topic, partitions }: { topic: string; partitions: Partition[] }) {
  const [text, only, below] = [place.value.query.get('text') ?? '', numberIn('partition'), numberIn('cursor')]
  const one = partitions.filter(({ index }) => String(index) === only)
  const chosen = one.length > 0 ? one : partitions
  const live = text === '' && below === undefined // a search is too costly to repeat
  const answer = useAnswer(
    `messages ${JSON.stringify([topic, text, only, below])}`,
    () => newestMessages(topic, chosen, text, below === undefined ? undefined : BigInt(below)),
    live && chosen.map(({ next }) => next).join(),
  )
  return (
    <Section title={below !== undefined ? `Messages below offset ${count(below)}` : text === '' ? 'Newest messages' : 'Newest matches'}>
      <Filter action="Search" keep={['topic']}>
        <Field name="text" label="Text" hint="Text in a key or a value" />
        {partitions.length > 1 && (
          <Select
            name="partition"
            label="Partition"
            options={[['', partitions.length > maxPartitions ? `First ${maxPartitions} partitions` : 'All partitions'], ...partitions.map(({ index }) => [String(index), `Partition ${index}`] as const)]}
          />
        )}
      </Filter>
      <Shown answer={answer} rows={8}>
        {(found) => <MessageTable topic={topic} found={found} several={chosen.length > 1} searched={text !== ''} />}
      </Shown>
    </Section>
  )
}

function Topic({ topic, refresh }: { topic: string; refresh: number }) {
  const answer = useAnswer(`topic ${topic}`, () => Promise.all([partitionsOf(topic), query(consumers, topic)]), refresh)
  const [partition, offset] = [numberIn('partition'), numberIn('offset')]
  return (
    <>
      <p class="path">
        <a href={topicsURL}>All topics</a> / <Cell value={topic} length={255} />
      </p>
      <div class="below">
        <Shown answer={answer} rows={8}>
          {([{ partitions, more }, { rows }]) =>
            partitions.length === 0 ? (
              <p class="sheet pad dim">No stored topic has this name, or you may not read it. A topic that the node derives, such as the chain's, needs a client of Kafka.</p>
            ) : (
              <>
                <div class="cols two">
                  <div>
                    <Section title="Partitions">
                      <div class="short">
                        <Table
                          label="Partitions"
                          rows={partitions}
                          empty=""
                          foot={more && 'Further partitions are left out'}
                          columns={[
                            ['Partition', (p) => <a href={topicURL(topic, { partition: String(p.index) })}>{p.index}</a>],
                            ['First offset', (p) => count(p.first), 'num'],
                            ['Next offset', (p) => count(p.next), 'num'],
                            ['Size', (p) => size(p.bytes), 'num dim'],
                          ]}
                        />
                      </div>
                    </Section>
                  </div>
                  <div>
                    <Section title="Groups, by lag">
                      <div class="short">
                        <Table
                          label="Groups"
                          rows={rows.slice(0, maxGroups)}
                          empty="No group that you may read has committed an offset of this topic."
                          foot={rows.length > maxGroups && 'Offsets with less lag are left out'}
                          columns={[
                            ['Group', (row) => <Cell value={row[0]} />, 'cut line-only'],
                            ['State', (row) => row[1], 'dim wide'],
                            ['Members', (row) => count(row[2] ?? 0), 'num wide'],
                            ['Partition', (row) => row[3], 'num'],
                            ['Offset', (row) => count(row[4] ?? 0), 'num'],
                            ['Lag', (row) => lagOf(row[5]), 'num'],
                          ]}
                        />
                      </div>
                    </Section>
                  </div>
                </div>
                {partition !== undefined && offset !== undefined ? <OneMessage topic={topic} partition={partition} offset={offset} /> : <Messages topic={topic} partitions={partitions} />}
              </>
            )
          }
        </Shown>
      </div>
    </>
  )
}

/** The topics and how far their consumer groups are behind; or one topic with its messages. */
export function Topics() {
  const refresh = useEvery(5000)
  const topic = place.value.query.get('topic')
  return (
    <DataPage title="Topics" lead="A group's lag is the number of offsets between its committed ones and the ends of the partitions.">
      {topic === null ? <AllTopics refresh={refresh} /> : <Topic topic={topic} refresh={refresh} />}
    </DataPage>
  )
}
