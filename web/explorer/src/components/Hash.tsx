import { shortHash } from '../format/text.ts'

/** A hash in a list. */
export function Hash({ hash, href }: { hash: string; href: string }) {
  return (
    <a class="mono" href={href} title={hash}>
      {shortHash(hash)}
    </a>
  )
}
