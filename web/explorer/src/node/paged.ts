import { rpc } from './rpc.ts'

/** A page of a list, newest or largest first. */
export interface Paged<T> {
  items: T[]
  /** For the page after it; null at the end. */
  next: string | null
}

/** Asks for pages until there are enough rows: a page may have fewer although there are more. */
export async function paged<T>(ask: (cursor: string | null) => Promise<Paged<T>>, cursor: string | null, limit: number): Promise<Paged<T>> {
  const items: T[] = []
  let next = cursor
  do {
    const page = await ask(next)
    items.push(...page.items)
    next = page.next
  } while (next !== null && items.length < limit)
  return { items, next }
}

/** A page of a method that takes its cursor and its limit last. */
export const pageOf = <T>(method: string, ...params: unknown[]): Promise<Paged<T>> => rpc<Paged<T>>(method, ...params)
