import { bytesInHex } from '../format/text.ts'
import { query } from './query.ts'

/** A partition of a topic, with its offsets from first up to, but without, next. */
export interface Partition {
  index: number
  first: bigint
  next: bigint
  bytes: bigint
}

/** The first partitions of a topic; more says that it has further ones. */
export async function partitionsOf(topic: string): Promise<{ partitions: Partition[]; more: boolean }> {
  const { rows, more } = await query('SELECT partition, first_offset, next_offset, bytes FROM topics.partitions WHERE topic = $1 ORDER BY 1', topic)
  return { partitions: rows.map(([index, first, next, bytes]) => ({ index: Number(index), first: BigInt(first ?? 0), next: BigInt(next ?? 0), bytes: BigInt(bytes ?? 0) })), more }
}

/** The beginning of a message. Key and value are in hexadecimal. */
export interface Message {
  partition: number
  offset: bigint
  time: Date | null
  key: string | null
  value: string | null
  /** Of the whole value, in bytes. */
  size: number
}

/** What a look at a topic has found. */
export interface Found {
  /** Newest first. */
  messages: Message[]
  /** The offsets that it has read of each partition. */
  depth: bigint
  /** It has left out older offsets, or older matches. */
  partial: boolean
  /** With one partition, the offset below which the next look goes on; null at the beginning. */
  before: bigint | null
}

const pageSize = 50
/** The offsets that one search reads, in all partitions together. */
const searchDepth = 20_000n
/** The partitions that one look reads. */
export const maxPartitions = 100

// The statement sees bytes in hexadecimal, where a match must begin at a whole byte. strpos is the cheaper test.
const has = (column: string): string => `strpos(encode(${column}, 'hex'), $2) > 0 AND encode(${column}, 'hex') ~ ('^(..)*' || $2)`

/**
 * The newest messages below an offset, or those among them whose key or value has a text. The statement names a range
 * of offsets for each partition, so its cost does not grow with the topic.
 */
export async function newestMessages(topic: string, all: Partition[], text: string, below: bigint | undefined): Promise<Found> {
  const partitions = all.slice(0, maxPartitions)
  const depth = text === '' ? BigInt(pageSize) : searchDepth / BigInt(Math.max(1, partitions.length))
  const ranges = partitions.map(({ index, first, next }) => {
    const end = below !== undefined && below < next ? below : next
    return { index, end, start: end - depth > first ? end - depth : first, cut: end - depth > first }
  })
  const selects = ranges.map(
    ({ index, start, end }) =>
      `SELECT partition, "offset", extract(epoch FROM time) AS at, substr(encode(key, 'hex'), 1, 200), substr(encode(value, 'hex'), 1, 800), octet_length(value) FROM topics.messages
      WHERE topic = $1 AND partition = ${index} AND "offset" >= ${start} AND "offset" < ${end}${text === '' ? '' : ` AND (${has('key')} OR ${has('value')})`}`,
  )
  const order = ranges.length === 1 ? '2 DESC' : '3 DESC NULLS LAST, 2 DESC, 1' // a producer chooses the times
  const params = text === '' ? [topic] : [topic, bytesInHex(text)]
  const { rows } = await query(`${selects.join(' UNION ALL ')} ORDER BY ${order} LIMIT ${pageSize + 1}`, ...params)
  const messages = rows.slice(0, pageSize).map(([partition, offset, at, key = null, value = null, size]) => ({
    partition: Number(partition),
    offset: BigInt(offset ?? 0),
    time: at == null ? null : new Date(1000 * Number(at)),
    key,
    value,
    size: Number(size),
  }))
  const only = ranges.length === 1 ? ranges[0] : undefined
  const before = only === undefined ? null : rows.length > pageSize ? (messages.at(-1)?.offset ?? null) : only.cut ? only.start : null
  return { messages, depth, partial: rows.length > pageSize || ranges.some(({ cut }) => cut), before }
}
