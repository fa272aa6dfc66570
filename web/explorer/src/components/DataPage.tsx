import type { ComponentChildren } from 'preact'
import { visibleSource } from '../format/text'
import { useTitle } from '../here'
import { current } from '../node/live'
import { place } from '../place'
import { dataPagesOf } from '../url'
import { ChainText } from './ChainText'

/** The frame of the pages that show the applications' data. */
export function DataPage({ title, lead, children }: { title: string; lead: ComponentChildren; children: ComponentChildren }) {
  useTitle(title)
  return (
    <>
      <h1>{title}</h1>
      <p class="lead">{lead}</p>
      <nav class="on-page" aria-label="Data">
        {dataPagesOf(current.value).map(({ url, text }) => (
          <a key={url} href={url} aria-current={url === place.value.path ? 'page' : undefined}>
            {text}
          </a>
        ))}
      </nav>
      {children}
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
