import { useState } from 'preact/hooks'
import { getAddress, isAddress } from 'viem'
import { Age } from '../components/Age.tsx'
import { Choice } from '../components/Choice.tsx'
import { ChainText } from '../components/ChainText.tsx'
import { Copy } from '../components/Copy.tsx'
import { saveCSV } from '../components/csv.ts'
import { Hash } from '../components/Hash.tsx'
import { Id } from '../components/Id.tsx'
import { Identicon } from '../components/Identicon.tsx'
import { More } from '../components/More.tsx'
import { NotKept } from '../components/NotKept.tsx'
import { Shown } from '../components/Shown.tsx'
import { briefAmount, count, counted } from '../format/number.ts'
import { shortAddress } from '../format/text.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { beat, head } from '../node/live.ts'
import { paged, type Paged, pageOf } from '../node/paged.ts'
import { type Holder, type IndexedToken, indexedToken, notKept, tokenDays, type Transfer } from '../node/tokenIndex.ts'
import { place } from '../place.ts'
import { addressURL, blockURL, searchURL, transactionURL } from '../url.ts'
import { NotFound } from './NotFound.tsx'

const pageSize = 25
const maxExport = 10_000
const nobody = `0x${'0'.repeat(40)}`

const timeOf = ({ timestamp }: Transfer): Date => new Date(1000 * Number(timestamp))
const inUnits = (value: string, { decimals }: IndexedToken): string => briefAmount(BigInt(value), decimals ?? 0)

const transfersFrom = (token: string, cursor: string | null, limit: number): Promise<Paged<Transfer>> =>
  paged((at) => pageOf('ledger_transfers', { token }, at, Math.min(100, limit)), cursor, limit)

/** Somebody, or the place where tokens come from and go to. */
function Party({ address, else: word }: { address: string; else: string }) {
  return address === nobody ? <span class="tag">{word}</span> : <Id address={address} />
}

function Amount({ transfer, token }: { transfer: Transfer; token: IndexedToken }) {
  if (transfer.id === null) return <b>{inUnits(transfer.amount, token)}</b>
  return (
    <>
      {BigInt(transfer.amount) > 1n && `${count(transfer.amount)} × `}
      <b>#{String(BigInt(transfer.id)).slice(0, 20)}</b>
    </>
  )
}

function TransferRow({ transfer, token }: { transfer: Transfer; token: IndexedToken }) {
  const from = <Party address={transfer.from} else="created" />
  return (
    <tr data-row>
      <td class="dim wide">
        <Age at={timeOf(transfer)} />
      </td>
      <td class="wide">
        <Hash hash={transfer.transactionHash} href={transactionURL(transfer.transactionHash)} />
      </td>
      <td class="wide">{from}</td>
      <td>
        <span class="narrow">{from}</span>
        <Party address={transfer.to} else="destroyed" />
      </td>
      <td class="num grow">
        <Amount transfer={transfer} token={token} />
      </td>
    </tr>
  )
}

function Transfers({ token }: { token: IndexedToken }) {
  const cursor = place.value.query.get('cursor')
  const answer = useAnswer(`transfers ${token.address} ${cursor}`, () => transfersFrom(token.address, cursor, pageSize), cursor === null ? beat.value : 0)
  const [saving, setSaving] = useState(false)
  const save = async (): Promise<void> => {
    setSaving(true)
    try {
      const { items } = await transfersFrom(token.address, null, maxExport)
      const rows = items.map((t) => [
        timeOf(t).toISOString(),
        t.transactionHash,
        t.from,
        t.to,
        t.id === null ? '' : String(BigInt(t.id)),
        String(BigInt(t.amount)),
      ])
      saveCSV(`transfers-${token.address}.csv`, [['time', 'transaction', 'from', 'to', 'id', 'raw amount'], ...rows])
    } finally {
      setSaving(false)
    }
  }
  return (
    <section>
      <header>
        <h2>Transfers</h2>
        <button type="button" class="btn sm" disabled={saving} onClick={() => void save()}>
          {saving ? 'Reading …' : 'Download as CSV'}
        </button>
      </header>
      <Shown answer={answer} rows={10}>
        {({ items, next }) => (
          <>
            <div class="sheet">
              <table>
                <thead>
                  <tr>
                    <th class="wide">Age</th>
                    <th class="wide">Transaction</th>
                    <th class="wide">From</th>
                    <th>
                      <span class="wide">To</span>
                      <span class="narrow">From, to</span>
                    </th>
                    <th class="num">{token.kind === 'ERC-20' ? 'Amount' : 'Id'}</th>
                  </tr>
                </thead>
                <tbody>
                  {items.map((transfer) => (
                    <TransferRow key={`${transfer.blockNumber} ${transfer.logIndex} ${transfer.id}`} transfer={transfer} token={token} />
                  ))}
                </tbody>
              </table>
            </div>
            <More next={next}>Earlier transfers</More>
          </>
        )}
      </Shown>
    </section>
  )
}

const periods = [
  ['30', '30 days'],
  ['90', '90 days'],
  ['1500', 'all'],
] as const

const dayOf = (time: number): string => new Date(1000 * time).toLocaleDateString(undefined, { timeZone: 'UTC', day: 'numeric', month: 'long' })

/** How many transfers there were on each day, once there are two days. */
function Days({ token }: { token: IndexedToken }) {
  const [period, setPeriod] = useState<(typeof periods)[number][0]>('30')
  const answer = useAnswer(`days ${token.address} ${period}`, () => tokenDays(token.address, Number(period)), beat.value)
  const days = answer.value ?? []
  if (days.length < 2) return null
  const most = Math.max(1, ...days.map((d) => d.transfers))
  return (
    <section>
      <header>
        <h2>Transfers a day</h2>
        <Choice label="Period" options={periods} value={period} onChange={setPeriod} />
      </header>
      <div class="days" role="img" aria-label={`At most ${count(most)} transfers a day`}>
        {days.map(({ time, transfers }) => (
          <i key={time} title={`${dayOf(time)}: ${count(transfers)}`} style={{ height: `${(100 * transfers) / most}%` }} />
        ))}
      </div>
      <p class="ends dim small">
        <span>{dayOf(days[0]?.time ?? 0)}</span>
        <span>newest day: {count(days.at(-1)?.transfers ?? 0)}</span>
      </p>
    </section>
  )
}

type Holders = Paged<Holder> & { total?: number | string }

/** 44.6 */
const percent = (part: bigint, whole: bigint): number => (whole === 0n ? 0 : Number((1000n * part) / whole) / 10)

const holderRows = 10

function HolderTable({ token, holders }: { token: IndexedToken; holders: Holders }) {
  const supply = BigInt(token.supply ?? 0)
  const shown = holders.items.slice(0, holderRows)
  const sum = shown.reduce((total, h) => total + BigInt(h.balance), 0n)
  const others = Number(holders.total ?? shown.length) - shown.length
  return (
    <div class="sheet">
      <table>
        <thead>
          <tr>
            <th class="wide">Rank</th>
            <th>Account</th>
            <th class="wide">Share</th>
            <th class="num">Balance</th>
            <th class="num">Part</th>
          </tr>
        </thead>
        <tbody>
          {shown.map(({ account, balance }, i) => {
            const part = percent(BigInt(balance), supply)
            return (
              <tr key={account}>
                <td class="dim wide">{i + 1}</td>
                <td>
                  <Id address={account} />
                </td>
                <td class="gauge wide">
                  <span class="bar">
                    <i style={{ width: `${Math.min(100, part)}%` }} />
                  </span>
                </td>
                <td class="num">{inUnits(balance, token)}</td>
                <td class="num dim">{part.toFixed(1)} %</td>
              </tr>
            )
          })}
          {others > 0 && (
            <tr>
              <td class="wide" />
              <td class="dim">{counted(others, 'other')}</td>
              <td class="wide" />
              <td class="num">{supply > sum ? inUnits(String(supply - sum), token) : '–'}</td>
              <td class="num dim">{percent(supply - sum, supply).toFixed(1)} %</td>
            </tr>
          )}
          {token.supply !== null && (
            <tr class="sum">
              <td class="wide" />
              <td>Supply</td>
              <td class="wide" />
              <td class="num">{inUnits(token.supply, token)}</td>
              <td class="num">100 %</td>
            </tr>
          )}
        </tbody>
      </table>
    </div>
  )
}

const askHolders = (address: string): Promise<Holders> => pageOf('ledger_holders', address, null, holderRows) as Promise<Holders>

function Known({ token }: { token: IndexedToken }) {
  useTitle(shortAddress(token.address))
  const holders = useAnswer(`holders ${token.address}`, () => askHolders(token.address), beat.value)
  const address = getAddress(token.address)
  return (
    <>
      <div class="title">
        <span class="id c big">
          <Identicon address={address} />
        </span>
        <div>
          <h1>
            {token.symbol ? <ChainText text={token.symbol} length={24} /> : 'A token without a symbol'} <span class="kind">{token.kind} token</span>
          </h1>
          <p class="whole">
            <a class="mono" href={addressURL(address)}>
              {address}
            </a>
            <Copy value={address} what="Copy the address" />
          </p>
        </div>
      </div>
      <div class="three">
        {token.supply !== null && (
          <div>
            <b>{inUnits(token.supply, token)}</b>
            <span class="dim">supply{token.decimals !== null && `, ${token.decimals} decimals`}</span>
          </div>
        )}
        {holders.value?.total !== undefined && (
          <div>
            <b>{count(Number(holders.value.total))}</b>
            <span class="dim">holders</span>
          </div>
        )}
        <div>
          <b>{count(token.block)}</b>
          <span class="dim">
            first seen in <a href={blockURL(BigInt(token.block))}>this block</a>
          </span>
        </div>
      </div>
      {token.namesakes > 0 && (
        <p class="beware">
          <b>{token.namesakes === 1 ? 'Another contract uses this symbol.' : `${count(token.namesakes)} other contracts use this symbol.`}</b> Whoever deploys a
          token chooses its name; compare addresses. <a href={searchURL(token.symbol)}>See them</a>
        </p>
      )}
      <Days token={token} />
      <section class="cols">
        <div>
          <Transfers token={token} />
        </div>
        <div>
          <section>
            <header>
              <h2>Holders</h2>
              <span class="dim small">at block {count(head.value?.number ?? 0)}</span>
            </header>
            <Shown answer={holders}>{(value) => <HolderTable token={token} holders={value} />}</Shown>
          </section>
        </div>
      </section>
    </>
  )
}

/** Supply, transfers and holders of a token. */
export function Token({ id }: { id: string }) {
  const valid = isAddress(id, { strict: false })
  const answer = useAnswer(`token ${id}`, () => (valid ? indexedToken(id) : Promise.resolve(null)), beat.value)
  if (!valid) return <NotFound />
  if (notKept(answer.error)) return <NotKept what="tokens" />
  return (
    <Shown answer={answer} rows={10}>
      {(token) =>
        token === null ? (
          <>
            <h1>This is no token yet.</h1>
            <p class="lead">
              <Id address={id} /> has not transferred anything.
            </p>
          </>
        ) : (
          <Known token={token} />
        )
      }
    </Shown>
  )
}
