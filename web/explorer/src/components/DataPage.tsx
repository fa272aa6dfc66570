import type { ComponentChildren } from 'preact'
import { visibleSource } from '../format/text.ts'
import { useTitle } from '../here.ts'
import { current } from '../node/live.ts'
import { place } from '../place.ts'
import { dataTabs, networkTabs, offered } from '../url.ts'
import { ChainText } from './ChainText.tsx'
import { Explained } from './Obstacle.tsx'

/** The frame of the pages below Data and Network. If the network lacks the page's application, it says so in place of the page. */
export function DataPage({ title, lead, children }: { title: string; lead: ComponentChildren; children: ComponentChildren }) {
  useTitle(title)
  const path = `/${place.value.path.split('/')[1]}`
  const tabs = networkTabs.some(({ url }) => url === path) ? networkTabs : dataTabs
  const shown = offered(tabs, current.value)
  const absent = current.value && tabs.find((tab) => tab.url === path && !shown.includes(tab))?.app
  return (
    <>
      <nav class="on-page tabs" aria-label={tabs === dataTabs ? 'Data' : 'Network'}>
        {shown.map(({ url, text }) => (
          <a key={url} href={url} aria-current={url === path ? 'page' : undefined}>
            {text}
          </a>
        ))}
      </nav>
      <h1>{title}</h1>
      <p class="lead">{lead}</p>
      <div class="contents">{absent ? <Explained obstacle={{ kind: 'absent', app: absent }} /> : children}</div>
    </>
  )
}

/** A value of a row in one line. */
export function Cell({ value, length = 200 }: { value: string | null | undefined; length?: number }) {
  return value == null ? <span class="dim">NULL</span> : <ChainText text={value} length={length} />
}

/** A whole value, with its line breaks. */
export function Whole({ value }: { value: string }) {
  return (
    <pre class="bytes" dir="ltr" tabIndex={0}>
      {visibleSource(value)}
    </pre>
  )
}
