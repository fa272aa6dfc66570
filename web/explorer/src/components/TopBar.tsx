import { count } from '../format/number.ts'
import { chainId, current, hasChain } from '../node/live.ts'
import { theme } from '../theme.ts'
import { blocksURL, contractsURL, dataTabs, logURL, networkTabs, offered, overviewURL, poolURL, queryURL, type Tab, tokensURL, trafficURL, transactionsURL } from '../url.ts'
import { Find } from './Find.tsx'

const namesOf = (tabs: Tab[]): string[] => tabs.map(({ url }) => url.slice(1))

/** The pages of the menu, with the names of the pages that belong to each, whether a phone has room for it, and whether it needs a chain. */
const menu = (dataURL: string) => [
  { url: overviewURL, text: 'Overview', pages: [''], phone: true, chain: false },
  { url: blocksURL, text: 'Blocks', pages: ['blocks', 'block'], phone: false, chain: true },
  { url: transactionsURL, text: 'Transactions', pages: ['txs', 'tx'], phone: true, chain: true },
  { url: contractsURL, text: 'Contracts', pages: ['contracts', 'address'], phone: true, chain: true },
  { url: tokensURL, text: 'Tokens', pages: ['tokens', 'token'], phone: false, chain: true },
  { url: dataURL, text: 'Data', pages: namesOf(dataTabs), phone: true, chain: false },
  { url: trafficURL, text: 'Network', pages: namesOf(networkTabs), phone: true, chain: false },
  { url: logURL, text: 'Log', pages: ['log'], phone: true, chain: false },
  { url: poolURL, text: 'Pool', pages: ['pool'], phone: false, chain: true },
]

/** Whether a page belongs to the chain. */
export const needsChain = (page: string): boolean => page === 'search' || menu('').some(({ pages, chain }) => chain && pages.includes(page))

const themes = { auto: 'light', light: 'dark', dark: 'auto' } as const

export function TopBar({ page }: { page: string }) {
  const chained = hasChain.value !== false
  const entries = menu(offered(dataTabs, current.value)[0]?.url ?? queryURL).filter(({ chain }) => chained || !chain)
  return (
    <header class="top">
      <a class="brand" href={overviewURL}>
        <i aria-hidden="true">
          <b class="local" />
          <b class="raft" />
          <b class="comet" />
        </i>
        ledgerd
      </a>
      <nav aria-label="Pages">
        {entries.map(({ url, text, pages, phone }) => (
          <a key={text} href={url} class={phone ? undefined : 'wide'} aria-current={pages.includes(page) ? 'page' : undefined}>
            {text}
          </a>
        ))}
      </nav>
      {chained && <Find />}
      <button type="button" class="tag chain wide" title={`Colours: ${theme.value}`} onClick={() => (theme.value = themes[theme.value])}>
        {!chained ? 'colours' : chainId.value === undefined ? 'chain …' : `chain ${count(chainId.value).replaceAll(',', '')}`}
      </button>
    </header>
  )
}
