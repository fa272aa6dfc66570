import { amount } from '../format/number.ts'
import { shortAddress } from '../format/text.ts'
import { tokenOf } from '../node/tokens.ts'
import { type Frame, movements } from '../node/trace.ts'
import { ChainText } from './ChainText.tsx'
import { Id } from './Id.tsx'

const maxAssets = 4

const decimalsOf = (asset: string): number => (asset === 'ether' ? 18 : (tokenOf(asset)?.decimals ?? 0))
const signed = (value: bigint, decimals: number): string => `${value > 0n ? '+' : ''}${amount(value, decimals)}`

function Symbol({ asset }: { asset: string }) {
  if (asset === 'ether') return <>Ether</>
  const symbol = tokenOf(asset)?.symbol
  return symbol ? <ChainText text={symbol} length={12} /> : <span class="mono">{shortAddress(asset)}</span>
}

/** Who gave and who got, by token. */
export function ChangedHands({ root }: { root: Frame }) {
  const all = movements(root)
  const assets = [...new Set(all.map((m) => m.asset))]
  const accounts = [...new Set(all.map((m) => m.account.toLowerCase()))]
  const shown = assets.slice(0, maxAssets)
  if (all.length === 0) return null
  const held = (account: string, asset: string): bigint => all.find((m) => m.account.toLowerCase() === account && m.asset === asset)?.amount ?? 0n
  return (
    <div class="sheet net">
      <table>
        <thead>
          <tr>
            <th>What changed hands</th>
            {shown.map((asset) => (
              <th key={asset} class="num">
                <Symbol asset={asset} />
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {accounts.map((account) => (
            <tr key={account}>
              <td>
                <Id address={account} />
              </td>
              {shown.map((asset) => {
                const value = held(account, asset)
                return (
                  <td key={asset} class="num">
                    {value === 0n ? '' : signed(value, decimalsOf(asset))}
                  </td>
                )
              })}
            </tr>
          ))}
          <tr class="sum">
            <td>Together</td>
            {shown.map((asset) => (
              <td key={asset} class="num">
                {signed(
                  accounts.reduce((sum, account) => sum + held(account, asset), 0n),
                  decimalsOf(asset),
                )}
              </td>
            ))}
          </tr>
        </tbody>
      </table>
      {assets.length > maxAssets && <p class="pad dim small">{assets.length - maxAssets} more tokens: see the events.</p>}
    </div>
  )
}
