import { Age } from '../components/Age.tsx'
import { DropArtifacts } from '../components/DropArtifacts.tsx'
import { Hash } from '../components/Hash.tsx'
import { Id } from '../components/Id.tsx'
import { More } from '../components/More.tsx'
import { NotKept } from '../components/NotKept.tsx'
import { Shown } from '../components/Shown.tsx'
import { count } from '../format/number.ts'
import { useTitle } from '../here.ts'
import { useAnswer } from '../node/answers.ts'
import type { Hex } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { paged, pageOf } from '../node/paged.ts'
import { notKept } from '../node/tokenIndex.ts'
import { place } from '../place.ts'
import { blockURL, tokensURL, transactionURL } from '../url.ts'

const pageSize = 50

interface Created {
  address: Hex
  creator: Hex
  transactionHash: Hex
  blockNumber: Hex
  timestamp: Hex
}

function Row({ contract: { address, creator, blockNumber, transactionHash, timestamp } }: { contract: Created }) {
  return (
    <tr data-row>
      <td class="grow">
        <Id address={address} contract />
      </td>
      <td class="wide">
        <Id address={creator} />
      </td>
      <td class="dim wide">
        <Age at={new Date(1000 * Number(timestamp))} />
      </td>
      <td class="num">
        <a href={blockURL(BigInt(blockNumber))}>{count(blockNumber)}</a>
      </td>
      <td class="num wide">
        <Hash hash={transactionHash} href={transactionURL(transactionHash)} />
      </td>
    </tr>
  )
}

/** The contracts of the chain, newest first, and the place to name them. */
export function Contracts(_: { id: string }) {
  useTitle('Contracts')
  const cursor = place.value.query.get('cursor')
  const ask = () => paged<Created>((at) => pageOf('ledger_contracts', at, pageSize), cursor, pageSize)
  const answer = useAnswer(`contracts ${cursor}`, ask, cursor === null ? beat.value : 0)
  return (
    <>
      <h1>Contracts</h1>
      <p class="lead">The node names contracts by their code. So one build folder names every copy of a contract, also those that other contracts created.</p>
      <DropArtifacts />
      <section>
        <header>
          <h2>Newest first</h2>
          <a class="narrow" href={tokensURL}>
            Tokens
          </a>
        </header>
        {notKept(answer.error) ? (
          <NotKept what="contracts" />
        ) : (
          <Shown answer={answer} rows={10}>
            {({ items, next }) => (
              <>
                {items.length === 0 ? (
                  <p class="sheet pad dim">Nobody has created a contract yet.</p>
                ) : (
                  <div class="sheet">
                    <table>
                      <thead>
                        <tr>
                          <th>Contract</th>
                          <th class="wide">Created by</th>
                          <th class="wide">Age</th>
                          <th class="num">Block</th>
                          <th class="num wide">Transaction</th>
                        </tr>
                      </thead>
                      <tbody>
                        {items.map((contract) => (
                          <Row key={`${contract.address} ${contract.blockNumber}`} contract={contract} />
                        ))}
                      </tbody>
                    </table>
                  </div>
                )}
                <More next={next}>Earlier contracts</More>
              </>
            )}
          </Shown>
        )}
      </section>
    </>
  )
}
