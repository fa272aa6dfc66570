import { useEffect } from 'preact/hooks'
import { ChainText } from '../components/ChainText.tsx'
import { Id } from '../components/Id.tsx'
import { Shown } from '../components/Shown.tsx'
import { counted } from '../format/number.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import { type Hit, hitURL, search } from '../node/search.ts'
import { go, place } from '../place.ts'

const named = new Set(['account', 'contract', 'token', 'function'])

function Result({ hit }: { hit: Hit }) {
  return (
    <tr data-row>
      <td class="dim">{hit.kind}</td>
      <td class="grow">
        <a href={hitURL(hit)}>
          <ChainText text={hit.title ?? hit.id} />
        </a>
      </td>
      <td class="num wide">{named.has(hit.kind) && /^0x[0-9a-f]{40}$/i.test(hit.id) && <Id address={hit.id} />}</td>
    </tr>
  )
}

/** What a text may mean. The only exact hit opens at once. */
export function Search(_: { id: string }) {
  const text = place.value.query.get('q')?.trim() ?? ''
  useTitle(text === '' ? 'Search' : `Search for ${text}`)
  const answer = useAnswer(`search ${text}`, async () => (text === '' ? [] : search(text)))
  const sure = answer.value?.filter((hit) => hit.exact) ?? []
  const only = sure.length === 1 && sure[0] ? hitURL(sure[0]) : undefined
  useEffect(() => {
    if (only !== undefined) go(only, { replace: true })
  }, [only])
  if (only !== undefined) return null
  return (
    <Shown answer={answer}>
      {(hits) => (
        <>
          <h1>
            {hits.length === 0 ? 'Nothing' : counted(hits.length, 'thing')} found for <ChainText text={text} />
          </h1>
          {hits.length === 0 ? (
            <p class="lead">
              Search for the number or hash of a block, the hash of a transaction, an address, a name, or a position in the log. The first digits of a hash are
              enough: 0x and four more.
            </p>
          ) : (
            <section>
              <div class="sheet">
                <table>
                  <tbody>
                    {hits.map((hit) => (
                      <Result key={hitURL(hit)} hit={hit} />
                    ))}
                  </tbody>
                </table>
              </div>
            </section>
          )}
        </>
      )}
    </Shown>
  )
}
