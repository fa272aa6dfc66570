import { useMemo, useState } from 'preact/hooks'
import { type Argument, decodeValues } from '../abi/decode.ts'
import { knownCall, knownEvent, selectorOf } from '../abi/known.ts'
import { count, ether } from '../format/number.ts'
import { type Frame, type Line, linesOf } from '../node/trace.ts'
import { Id } from './Id.tsx'
import { Reason } from './Reason.tsx'
import { Unknown } from './Unknown.tsx'
import { useGrowing } from './useGrowing.ts'
import { isAmount, Value } from './Value.tsx'

/** A larger tree begins with the calls below this depth closed. */
const largeTree = 500
const openDepth = 2

const kinds: Record<string, string> = {
  DELEGATECALL: 'delegate',
  STATICCALL: 'static',
  CALLCODE: 'callcode',
  CREATE: 'create',
  CREATE2: 'create',
  SELFDESTRUCT: 'destroy',
}

/** The first two arguments of a transfer are its direction. */
const isDirection = ([from, to]: Argument[]): boolean => from?.name === 'from' && to?.name === 'to'

function Arguments({ list, token, event }: { list: Argument[]; token: string | undefined; event?: boolean }) {
  return (
    <>
      (
      {list.map((argument, i) => (
        <span key={i}>
          {i > 0 && (event && i === 1 && isDirection(list) ? ' → ' : ', ')}
          {argument.name !== '' && argument.type !== 'address' && !isAmount(argument.name, argument.type) && <span class="dim">{argument.name}: </span>}
          <Value argument={argument} token={token} brief />
        </span>
      ))}
      )
    </>
  )
}

function Result({ frame, outputs }: { frame: Frame; outputs: Argument[] }) {
  if (frame.error !== undefined || outputs.length === 0) return null
  return (
    <span class="dim">
      {' → '}
      {outputs.map((argument, i) => (
        <span key={i}>
          {i > 0 && ', '}
          <Value argument={argument} token={frame.to} brief />
        </span>
      ))}
    </span>
  )
}

function CallLine({ frame, caught }: { frame: Frame; caught: boolean }) {
  const kind = kinds[frame.type]
  const creates = kind === 'create'
  const call = creates || frame.input === '0x' || frame.to === undefined ? undefined : knownCall('function', frame.input, frame.to)
  const value = BigInt(frame.value ?? 0)
  return (
    <>
      {kind && <small class="dim">{kind} </small>}
      {frame.to && <Id address={frame.to} contract={creates || frame.input !== '0x'} />} {call && <b>{call.name}</b>}
      {call && <Arguments list={call.arguments} token={frame.to} />}
      {!call && !creates && frame.input !== '0x' && (
        <Unknown kind="function" id={selectorOf(frame.input)} data={frame.input} />
      )}
      {value > 0n && <span> {ether(value)}</span>}
      {call?.outputs && frame.output && <Result frame={frame} outputs={decodeValues(call.outputs, frame.output) ?? []} />}
      {frame.error !== undefined && (
        <span class="bad">
          {' ✕ '}
          <Reason data={frame.output} at={frame.to ?? null} said={frame.error} />
        </span>
      )}
      {caught && <span class="dim"> caught</span>}
    </>
  )
}

function EventLine({ event }: { event: NonNullable<Line['event']> }) {
  const known = knownEvent(event.topics, event.data, event.address)
  return (
    <>
      <small class="dim">event </small>
      {known ? (
        <>
          <b>{known.name}</b>
          <Arguments list={known.arguments} token={event.address} event />
        </>
      ) : (
        <Unknown kind="event" id={event.topics[0]} data={event.data} />
      )}
    </>
  )
}

function Gas({ line, total }: { line: Line; total: number }) {
  const used = Number(line.frame.gasUsed)
  return (
    <span class="gas" title={`${count(used)} gas, ${count(line.own)} of it its own`}>
      <i style={{ width: `${(100 * used) / total}%` }}>
        <b style={{ width: `${(100 * line.own) / Math.max(1, used)}%` }} />
      </i>
    </span>
  )
}

interface RowProps {
  line: Line
  total: number
  closed: boolean
  /** The row that the Tab key reaches. */
  current: boolean
}

/** A row that stays as it is when others change. */
function Row({ line, total, closed, current }: RowProps) {
  return useMemo(
    () => (
      <div
        id={`call-${line.id}`}
        class={line.event ? 'call ev' : line.frame.error === undefined ? 'call' : 'call no'}
        role="treeitem"
        aria-level={line.depth + 1}
        aria-expanded={line.children > 0 ? !closed : undefined}
        tabIndex={current ? 0 : -1}
        style={{ '--d': line.depth }}
      >
        <span class="what">
          {closed && (
            <button type="button" class="fold" tabIndex={-1} aria-label="Open" data-open={line.id}>
              + {count(line.children)}
            </button>
          )}
          {line.event ? <EventLine event={line.event} /> : <CallLine frame={line.frame} caught={line.caught} />}
        </span>
        {!line.event && <Gas line={line} total={total} />}
        <span class="num dim">{line.event ? '' : count(line.frame.gasUsed)}</span>
      </div>
    ),
    [line, total, closed, current],
  )
}

/** All calls and events of an execution. Arrows move in it, and open and close calls. */
export function CallTree({ root }: { root: Frame }) {
  const lines = useMemo(() => linesOf(root), [root])
  const [closed, setClosed] = useState(
    () => new Set(lines.length > largeTree ? lines.filter((l) => l.children > 0 && l.depth >= openDepth).map((l) => l.id) : []),
  )
  const [at, setAt] = useState('0')
  const hidden = new Set<string>()
  const shown = lines.filter((line) => {
    if (line.parent === undefined || !(hidden.has(line.parent) || closed.has(line.parent))) return true
    hidden.add(line.id)
    return false
  })
  const total = Math.max(1, Number(root.gasUsed))
  const drawn = useGrowing(shown.length)

  const fold = (id: string, close: boolean): void => {
    const next = new Set(closed)
    if (close) next.add(id)
    else next.delete(id)
    setClosed(next)
  }
  const focus = (line: Line | undefined): void => {
    if (line === undefined) return
    setAt(line.id)
    document.getElementById(`call-${line.id}`)?.focus()
  }
  const onKey = (event: KeyboardEvent): void => {
    const i = shown.findIndex((line) => line.id === at)
    const line = shown[i]
    if (line === undefined) return
    const open = line.children > 0 && !closed.has(line.id)
    const moves: Record<string, () => void> = {
      ArrowDown: () => focus(shown[i + 1]),
      ArrowUp: () => focus(shown[i - 1]),
      ArrowRight: () => (open || line.children === 0 ? focus(shown[i + 1]) : fold(line.id, false)),
      ArrowLeft: () => (open ? fold(line.id, true) : focus(lines.find((l) => l.id === line.parent))),
      Home: () => focus(shown[0]),
      End: () => focus(shown.at(-1)),
    }
    const move = moves[event.key]
    if (move === undefined) return
    event.preventDefault()
    move()
  }

  const rowOf = (event: Event): string | undefined => (event.target as Element).closest('[role=treeitem]')?.id.slice('call-'.length)
  const onClick = (event: MouseEvent): void => {
    const id = (event.target as Element).closest<HTMLElement>('[data-open]')?.dataset['open']
    if (id !== undefined) fold(id, false)
  }

  return (
    <div class="sheet" role="tree" aria-label="Calls and events" onKeyDown={onKey} onClick={onClick} onFocusCapture={(event) => setAt(rowOf(event) ?? at)}>
      {shown.slice(0, drawn).map((line) => (
        <Row key={line.id} line={line} total={total} closed={closed.has(line.id)} current={line.id === at} />
      ))}
    </div>
  )
}
