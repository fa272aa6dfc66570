import { count } from '../format/number.ts'
import type { Listed } from '../node/transactions.ts'
import { transactionURL } from '../url.ts'
import { Age } from './Age.tsx'
import { Hash } from './Hash.tsx'
import { Id } from './Id.tsx'
import { What } from './What.tsx'

interface Props {
  rows: Listed[]
  /** The account whose page shows the list. */
  within?: string
  gas?: boolean
}

/** Transactions, one sentence each. */
export function TransactionTable({ rows, within, gas }: Props) {
  return (
    <div class="sheet">
      <table>
        <thead>
          <tr>
            <th>Age</th>
            <th class="wide">From</th>
            <th>What</th>
            {gas && <th class="num wide">Gas</th>}
            <th class="num wide">Hash</th>
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => {
            const { transaction: tx, receipt, at } = row
            return (
              <tr key={tx.hash} data-row>
                <td class="dim">
                  <span class="wide">{at ? <Age at={at} /> : '–'}</span>
                  <a class="narrow" href={transactionURL(tx.hash)}>
                    {at ? <Age at={at} /> : 'open'}
                  </a>
                </td>
                <td class="wide">
                  <Id address={tx.from} />
                </td>
                <td class="cut">
                  <span class="narrow">
                    <Id address={tx.from} />
                  </span>
                  <What tx={row} {...(within === undefined ? {} : { within })} />
                </td>
                {gas && <td class="num dim wide">{receipt ? count(receipt.gasUsed) : '–'}</td>}
                <td class="num wide">
                  <Hash hash={tx.hash} href={transactionURL(tx.hash)} />
                </td>
              </tr>
            )
          })}
        </tbody>
      </table>
    </div>
  )
}
