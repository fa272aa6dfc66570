import { count } from '../format/number.ts'
import { duration } from '../format/time.ts'
import type { BlockRow } from '../node/blocks.ts'
import { timeOf } from '../node/forms.ts'
import { blockURL } from '../url.ts'
import { Age } from './Age.tsx'
import { Engine } from './Engine.tsx'

export const gasShare = ({ gasUsed, gasLimit }: { gasUsed: string; gasLimit: string }): number => (100 * Number(gasUsed)) / Math.max(1, Number(gasLimit))

/** Even little gas can be seen. */
const width = (share: number): string => `${share === 0 ? 0 : Math.max(1, share)}%`

/** Blocks, newest first. */
export function BlockTable({ rows, more }: { rows: BlockRow[]; more?: boolean }) {
  return (
    <div class="sheet">
      <table>
        <thead>
          <tr>
            <th>Number</th>
            {more && <th>Age</th>}
            {more && <th class="wide">Ordered by</th>}
            <th class="num">Transactions</th>
            <th>Gas</th>
            <th class="num">After</th>
          </tr>
        </thead>
        <tbody>
          {rows.map(({ block, transactions, after }) => (
            <tr key={block.hash} data-row>
              <td>
                <a href={blockURL(BigInt(block.number))}>{count(block.number)}</a>
              </td>
              {more && <td class="dim">{timeOf(block).getTime() === 0 ? '–' : <Age at={timeOf(block)} />}</td>}
              {more && (
                <td class="wide">
                  {block.engine ? (
                    <>
                      <Engine engine={block.engine} /> <span class="dim">epoch {count(block.epoch ?? '0x0')}</span>
                    </>
                  ) : (
                    <span class="dim">{BigInt(block.number) === 0n ? 'genesis' : 'imported'}</span>
                  )}
                </td>
              )}
              <td class="num">{count(transactions)}</td>
              <td class="gauge">
                <span class="bar" title={`${gasShare(block).toFixed(1)} % of the gas limit`}>
                  <i style={{ width: width(gasShare(block)) }} />
                </span>
              </td>
              <td class="num dim">{after === undefined ? '–' : duration(after)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
