import { ChainText } from '../components/ChainText.tsx'
import { Identicon } from '../components/Identicon.tsx'
import { More } from '../components/More.tsx'
import { NotKept } from '../components/NotKept.tsx'
import { Shown } from '../components/Shown.tsx'
import { amount, count, counted } from '../format/number.ts'
import { shortAddress } from '../format/text.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { beat } from '../node/live.ts'
import { paged, pageOf } from '../node/paged.ts'
import { type IndexedToken, notKept } from '../node/tokenIndex.ts'
import { place } from '../place.ts'
import { blockURL, tokenURL } from '../url.ts'

const pageSize = 50

function Row({ token }: { token: IndexedToken }) {
  return (
    <tr data-row>
      <td class="grow">
        <span class="id c">
          <Identicon address={token.address} />
          <a href={tokenURL(token.address)} title={token.address}>
            {token.symbol ? <ChainText text={token.symbol} length={16} /> : <span class="mono">{shortAddress(token.address)}</span>}
          </a>
        </span>{' '}
        {token.name && (
          <span class="dim">
            <ChainText text={token.name} length={40} />
          </span>
        )}{' '}
        {token.namesakes > 0 && <span class="tag no">{counted(token.namesakes, 'other')} with this symbol</span>}
      </td>
      <td class="wide">{token.kind}</td>
      <td class="num wide">{token.supply === null ? '–' : amount(BigInt(token.supply), token.decimals ?? 0)}</td>
      <td class="num">
        <a href={blockURL(BigInt(token.block))}>{count(token.block)}</a>
      </td>
    </tr>
  )
}

/** The tokens of the chain, newest first. */
export function Tokens(_: { id: string }) {
  useTitle('Tokens')
  const cursor = place.value.query.get('cursor')
  const answer = useAnswer(
    `tokens ${cursor}`,
    () => paged<IndexedToken>((at) => pageOf('ledger_tokens', at, pageSize), cursor, pageSize),
    cursor === null ? beat.value : 0,
  )
  return (
    <>
      <h1>Tokens</h1>
      <p class="lead">Contracts that have emitted a transfer. Whoever deploys a token chooses its name and symbol; compare addresses.</p>
      <section>
        {notKept(answer.error) ? (
          <NotKept what="tokens" />
        ) : (
          <Shown answer={answer} rows={10}>
            {({ items, next }) => (
              <>
                {items.length === 0 ? (
                  <p class="sheet pad dim">No token yet. A contract appears here with its first transfer.</p>
                ) : (
                  <div class="sheet">
                    <table>
                      <thead>
                        <tr>
                          <th>Token</th>
                          <th class="wide">Kind</th>
                          <th class="num wide">Supply</th>
                          <th class="num">First seen</th>
                        </tr>
                      </thead>
                      <tbody>
                        {items.map((token) => (
                          <Row key={token.address} token={token} />
                        ))}
                      </tbody>
                    </table>
                  </div>
                )}
                <More next={next}>Earlier tokens</More>
              </>
            )}
          </Shown>
        )}
      </section>
    </>
  )
}
