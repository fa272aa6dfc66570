import { visible } from '../format/text.ts'

/** Text that somebody on the chain has chosen: never markup, never a link, and it cannot change the text around it. */
export function ChainText({ text, length }: { text: string; length?: number }) {
  return (
    <bdi class="mono" title={text.length > (length ?? 64) ? visible(text, 1000) : undefined}>
      {visible(text, length)}
    </bdi>
  )
}
