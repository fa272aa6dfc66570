import type { Abi, AbiFunction } from 'viem'
import { standardFunctions } from '../abi/fromCode.ts'
import { abisOf } from '../abi/known.ts'
import { count } from '../format/number.ts'
import { transactionsOf } from '../node/account.ts'
import { useAnswer } from '../node/answers.ts'
import type { Contract } from '../node/contracts.ts'
import type { Hex } from '../node/forms.ts'
import { beat } from '../node/live.ts'
import { rpc } from '../node/rpc.ts'
import { addressURL } from '../url.ts'
import { DropArtifacts } from './DropArtifacts.tsx'
import { Id } from './Id.tsx'
import { ReadContract } from './ReadContract.tsx'
import { Shown } from './Shown.tsx'
import { TransactionTable } from './TransactionTable.tsx'
import { WriteContract } from './WriteContract.tsx'

const reads = (fn: AbiFunction): boolean => fn.stateMutability === 'view' || fn.stateMutability === 'pure'

/** The functions of a contract, and of the one behind a proxy. */
function functionsOf(address: string, code: Hex): { functions: AbiFunction[]; known: boolean } {
  const named: Abi[] = abisOf(address).filter((abi) => abi.length > 0)
  const abis = named.length > 0 ? named : [standardFunctions(code)]
  return { functions: abis.flatMap((abi) => abi.filter((item) => item.type === 'function')), known: named.length > 0 }
}

function Unnamed({ address, size, some }: { address: string; size: number; some: boolean }) {
  return (
    <div class="sheet pad unnamed">
      <p>
        This node does not know the source of this contract. It has {count(size)} bytes of code{some && ', and the functions above are of a standard'}.
      </p>
      <DropArtifacts address={address} />
      <pre>{`forge verify-contract ${address} NAME --verifier sourcify \\\n  --verifier-url ${location.origin}/sourcify`}</pre>
    </div>
  )
}

const lastCalls = 5

function LastCalls({ address }: { address: string }) {
  const answer = useAnswer(`calls of ${address}`, () => transactionsOf(address, 0n, lastCalls), beat.value)
  return (
    <section>
      <header>
        <h2>Last transactions</h2>
        <a href={addressURL(address, 'txs')}>All</a>
      </header>
      <Shown answer={answer}>{({ rows }) => <TransactionTable rows={rows.slice(0, lastCalls)} within={address} gas />}</Shown>
    </section>
  )
}

/** Reads and writes a contract. */
export function UseContract({ address, contract, block }: { address: string; contract: Contract | null; block: string }) {
  const code = useAnswer(`code ${address} ${block}`, () => rpc<Hex>('eth_getCode', address, block))
  return (
    <Shown answer={code} rows={8}>
      {(bytes) => {
        const { functions, known } = functionsOf(address, bytes)
        const writes = functions.filter((fn) => !reads(fn))
        const unnamed = <Unnamed address={address} size={(bytes.length - 2) / 2} some={functions.length > 0} />
        return (
          <>
            {contract?.implementation && (
              <p class="proxy">
                A proxy: the functions are those of <Id address={contract.implementation} contract />.
              </p>
            )}
            {!known && functions.length === 0 && unnamed}
            {functions.length > 0 && (
              <section class="cols two">
                <div>
                  <ReadContract functions={functions.filter(reads)} address={address} block={block} />
                </div>
                {writes.length > 0 && (
                  <div>
                    <WriteContract functions={writes} address={address} />
                  </div>
                )}
              </section>
            )}
            {!known && functions.length > 0 && <section>{unnamed}</section>}
            <LastCalls address={address} />
          </>
        )
      }}
    </Shown>
  )
}
